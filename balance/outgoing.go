package balance

import (
	"cmp"
	"context"
	"hash/maphash"
	"slices"
	"strconv"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// outgoing is the events that a repair sends.
type outgoing struct {
	events *extsort.Sorter[event] // in the order of sending
	counts [verdict.Kinds]uint64
	late   int
	bytes  uint64

	beyondMaxAge int // see Plan.BeyondMaxAge

	undated   int  // events with neither a commit time nor a creation time
	estimated bool // late counts an event by its creation time

	untimed, unnumbered int  // events without a commit time of their own, and without a sequence
	guessed             bool // nothing shows the order of some rows of one transaction
}

// writers maps the xmin of delivered rows to the commit time of their events, or to rewritten if they have several.
// Such a transaction has rewritten the table or updated rows, so its commit time orders no event.
type writers map[uint32]int64

const (
	rewritten = -1
	// mostWriters bounds the memory. A rewrite is likely to be among the first writers, because the rows come in the
	// order of their ids, and a rewrite has written many of them.
	mostWriters = 1 << 14
)

// add notes the commit time of a delivered row's event under the row's xmin. If the rows of one xmin have events with
// different commit times, that transaction has updated or rewritten them, and add marks it as rewritten.
func (w writers) add(v reconcile.Verdict) {
	if v.Kind != verdict.Stored && v.Kind != verdict.Expired {
		return
	}
	if v.Repaired() { // an interrupted repair gives the events of one transaction different times
		return
	}
	switch committed, seen := w[v.Xmin]; {
	case !seen && len(w) < mostWriters:
		w[v.Xmin] = v.Committed()
	case seen && committed != v.Committed():
		w[v.Xmin] = rewritten
	}
}

// event is a row with its rank, which is its place in the order of sending. See also [chooser.rankByNumbers].
type event struct {
	row       rowset.Row
	committed int64 // Unix microseconds; 0 if not known
	rank      rank
	aggregate uint64 // a hash of its id
	number    int64  // the column sequence
	bytes     int    // in memory
	unknown   bool   // the stream may have had it
	doubtful  bool   // see publisher.Supply.Doubtful
}

// choose returns the events that a repair sends, in the order of sending: the missing ones, those that a lost slot has
// left in doubt, and the earlier and unknown ones that meet the SQL condition where. Each must also meet the SQL
// condition only. An empty where adds none, and an empty only excludes none. The caller closes the events.
func (c *comparison) choose(ctx context.Context, conn *pgx.Conn, where, only string) (*outgoing, error) {
	if err := cmp.Or(c.Rows.CheckCondition(ctx, where), c.Rows.CheckCondition(ctx, only)); err != nil {
		return nil, err
	}
	ids, err := c.readSerial(ctx, conn)
	if err != nil {
		return nil, err
	}
	ch := &chooser{
		from:      c,
		chosen:    &outgoing{events: extsort.New(byRank, false)},
		serialIDs: ids.name != "",
		seed:      maphash.MakeSeed(),
		ranked:    extsort.New(byAggregateAndRank, false),
		numbered:  extsort.New(byAggregateAndNumber, false),

		replayedUntil: replayedUntil(c.State.State),
	}
	ch.replayed = newReplayedEvents(ch.keep)
	defer ch.replayed.close()
	defer ch.ranked.Close()
	defer ch.numbered.Close()
	if err := ch.collect(ctx, where, only); err != nil {
		ch.chosen.events.Close()
		return nil, err
	}
	return ch.chosen, nil
}

// chooser is one call of comparison.choose.
type chooser struct {
	from      *comparison
	chosen    *outgoing
	serialIDs bool         // a sequence issues the ids
	seed      maphash.Seed // for event.aggregate
	// replayed has the events up to the time replayedUntil, until collect has read all rows of their transactions.
	replayed      replayedEvents
	replayedUntil int64
	// Both have the events with a number, until rankByNumbers adds them to the chosen ones.
	ranked, numbered *extsort.Sorter[event]
}

func byAggregateAndRank(a, b event) int {
	return cmp.Or(cmp.Compare(a.aggregate, b.aggregate), byRank(a, b))
}

func byAggregateAndNumber(a, b event) int {
	return cmp.Or(cmp.Compare(a.aggregate, b.aggregate), cmp.Compare(a.number, b.number), byRank(a, b))
}

// collect reads the rows to send into ch.chosen, and orders their events. It reads first those that are sent in any
// case, and then those that the SQL condition where asks for. All must meet the SQL condition only.
func (ch *chooser) collect(ctx context.Context, where, only string) (err error) {
	c := ch.from
	sentUnasked := func(a reconcile.Verdict) bool { return kindOf(a.Kind) == Missing || c.doubts.Resends(a.Rule) }
	if err := c.fetch(ctx, sentUnasked, only, ch.add); err != nil {
		return err
	}
	if where != "" {
		sentOnRequest := func(a reconcile.Verdict) bool { return !owed(a) && !c.doubts.Resends(a.Rule) }
		both := "(" + where + "\n) AND (" + cmp.Or(only, "true") + "\n)" // a condition may end in a comment
		if err := c.fetch(ctx, sentOnRequest, both, ch.add); err != nil {
			return err
		}
	}
	if err := ch.replayed.inferCommands(); err != nil {
		return err
	}
	if err := ch.rankByNumbers(); err != nil {
		return err
	}
	if ch.chosen.untimed > 0 { // the order is not exact anyway
		return nil
	}
	ch.chosen.guessed, err = guessed(ch.chosen.events)
	return err
}

// add chooses a row's event for sending, unless it can never be stored. It counts the event, and gives it its rank in
// the order of sending.
func (ch *chooser) add(a reconcile.Verdict, order rowset.Order, ev *outbox.Event) {
	if ch.from.rules.Judge(ev) != nil {
		return
	}
	ch.count(a, order, ev)
	e := event{
		row:       a.Row,
		committed: order.Committed,
		rank: rank{
			earlier: a.Kind == verdict.Earlier, order: order, created: a.Created,
			heap: a.Heap, block: a.Block, line: a.Line,
		},
		bytes:    ev.Size(),
		unknown:  a.Kind == verdict.Unknown,
		doubtful: ch.from.doubts.SettledByDuplicate(a.Rule, a.BeforeFork),
	}
	// If the row vanishes unsent, its id can be reported only if the key is that UUID. Any other key is a hash.
	e.row.UUID = a.UUID && uuid.Validate(ev.ID) == nil
	if ch.serialIDs {
		e.rank.serial, _ = strconv.ParseInt(ev.ID, 10, 64) // the column is an integer
	}
	e.number, _ = strconv.ParseInt(ev.Sequence, 10, 64)
	e.aggregate = maphash.String(ch.seed, ev.AggregateID)
	if e.rank.mayBeReplayed(ch.replayedUntil, ch.from.Rows.Tables[a.Source].Zoneless) {
		ch.replayed.add(e)
		return
	}
	ch.keep(e)
}

// keep adds an event to the chosen ones. An event with a number in its aggregate waits in ch.ranked and ch.numbered,
// until rankByNumbers adds it.
func (ch *chooser) keep(e event) {
	if e.number == 0 {
		ch.chosen.unnumbered++
		ch.chosen.events.Add(e)
		return
	}
	ch.ranked.Add(e)
	ch.numbered.Add(e)
}

// count adds an event to the figures of the plan: its kind and size, whether it is late, whether it lacks a commit
// time of its own, and whether consumers may have forgotten it. An event is late if it is older than the stream's
// newest one, behind which it will be stored.
func (ch *chooser) count(a reconcile.Verdict, order rowset.Order, ev *outbox.Event) {
	s := ch.chosen
	s.counts[a.Kind]++
	s.bytes += uint64(ev.Size())
	switch at := cmp.Or(order.Committed, a.Created); {
	case at >= ch.from.Newest.CommittedAt.UnixMicro(): // no older than the last stored event, so it is not late
	case at == 0:
		s.undated++
	default: // a row is a little older than its commit, so without commit times too many are counted
		s.late++
		s.estimated = s.estimated || order.Committed == 0
	}
	if order.Committed == 0 || ch.from.writers[a.Xmin] == rewritten {
		s.untimed++
	}
	resent := a.Kind == verdict.Removed || a.Kind == verdict.Unknown
	if resent && beyondMaxAge(ch.from.Observed.MaxAge, ch.from.Rows.Now, a.Committed(), a.Created, order.Committed) {
		s.beyondMaxAge++
	}
}

// beyondMaxAge reports whether an event may be older than the stream's max_age. times are in Unix microseconds, and 0
// if not known. The earliest counts, because a repair renews the receipt's time, and a rewrite the row's commit time.
func beyondMaxAge(maxAge time.Duration, now time.Time, times ...int64) bool {
	if maxAge == 0 {
		return false
	}
	known := slices.DeleteFunc(times, func(at int64) bool { return at == 0 })
	return len(known) == 0 || slices.Min(known) < now.Add(-maxAge).UnixMicro()
}

// rankByNumbers adds the events that have a number in their aggregate to the chosen ones. An UPDATE hides when a row
// was committed, so inside an aggregate the numbers decide the order. The aggregate keeps the ranks that its events
// have: the event with the lowest number gets the first of them, and so on.
//
// ch.ranked and ch.numbered have the same events, both sorted by aggregate first. So each pair below is of one
// aggregate.
func (ch *chooser) rankByNumbers() error {
	ranks := ch.ranked.Sorted()
	events := ch.numbered.Sorted()
	for ranks.Peek() != nil && events.Peek() != nil {
		e := events.Pop()
		e.rank = ranks.Pop().rank
		ch.chosen.events.Add(e)
	}
	return cmp.Or(ranks.Err(), events.Err())
}

// plan describes the sending of the chosen events.
func (c *comparison) plan(s *outgoing) Plan {
	o := c.Observed
	p := Plan{
		Report:    c.report,
		Send:      s.events.Len(),
		Late:      s.late,
		Slot:      c.SlotGone,
		Exact:     c.keepsCommitOrder(s),
		Single:    !c.SlotGone && !o.AllowBatched && o.Fence(c.Fence, c.Subject.String()) == stream.FenceStream,
		Removed:   int(s.counts[verdict.Removed]),
		Unknown:   int(s.counts[verdict.Unknown]),
		Evicts:    c.evicts(s),
		Earlier:   int(s.counts[verdict.Earlier]),
		Sequenced: s.unnumbered == 0,
		Estimated: s.estimated,
		Undated:   s.undated,

		BeyondMaxAge: s.beyondMaxAge,
	}
	if o.Messages < o.LastSeq { // the stream has removed messages
		p.Window = o.DuplicateWindow
	}
	return p
}

// keepsCommitOrder reports whether the chosen events are certain to be sent in the order of their commits.
func (c *comparison) keepsCommitOrder(s *outgoing) bool {
	switch {
	case s.events.Len() == 1: // a single event cannot be out of order
		return true
	case s.untimed > 0: // a row has no commit time, or only that of the transaction which rewrote it
		return false
	case c.planRewritten: // a row was updated or rewritten after an earlier attempt had planned its event
		return false
	case s.guessed: // nothing shows the order of two rows of one transaction
		return false
	}
	return s.counts[verdict.Earlier] == 0 // the rows from before the slot are sent by created_at
}

// evicts reports whether the stream may discard older messages to make room for the chosen events.
func (c *comparison) evicts(s *outgoing) bool {
	const headerBytes = 400 // of one message; an estimate
	o := c.Observed
	events := uint64(s.events.Len())
	tooMany := o.MaxMsgs > 0 && o.Messages+events > uint64(o.MaxMsgs)
	tooLarge := o.MaxBytes > 0 && o.Bytes+s.bytes+events*headerBytes > uint64(o.MaxBytes)
	byStreamLimit := o.Discard == "old" && (tooMany || tooLarge)
	bySubjectLimit := o.MaxMsgsPerSubject > 0 && !o.DiscardNewPerSubject
	return events > 0 && (byStreamLimit || bySubjectLimit)
}
