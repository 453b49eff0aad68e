package reconcile

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/history"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// This file collects the facts for package history, and watches the stream where that asks for it.

// HistoryFacts returns what an inspection of PostgreSQL shows about the database's past.
func HistoryFacts(s slot.State, cfg slot.Config) history.Facts {
	begin, recorded := s.Begin(cfg)
	f := history.Facts{
		Server: history.Server{System: s.SystemID, Timeline: s.Timeline, Started: s.Started.UnixMicro()},
		Slot: history.Slot{
			Recorded: recorded, Began: begin.At.UnixMicro(), Timeline: begin.Timeline,
			LedOn: begin.Promotion.Timeline, ServedSince: s.ServedSince(cfg).UnixMicro(),
		},
	}
	if s.RecoveredLSN != nil {
		f.Server.Recovered = *s.RecoveredLSN
	}
	if s.ReplayedAt != nil {
		f.Server.Replayed = s.ReplayedAt.UnixMicro()
	}
	if s.Slot != nil {
		f.Slot.Exists = true
		f.Slot.Active = s.Slot.Active
	}
	return f
}

// collectHistory sets c.history, the facts from which package history finds the fork. If a lost slot has left holes, it
// adds those and the last receipt, whose id it also keeps in c.LastKey.
func (c *Comparison) collectHistory(ctx context.Context) error {
	c.history = HistoryFacts(c.State.State, c.Slot)
	c.history.Now = c.Rows.Now.UnixMicro()
	c.history.Slot.Gone = c.SlotGone
	// The holes count only if the slot is lost, and the stream may have removed messages by itself.
	holesMatter := c.SlotGone && c.lastHole != 0 && c.forgetful()
	if !holesMatter {
		return nil
	}
	last, err := c.lastReceipt(ctx)
	c.LastKey = last.Key
	c.history.Holes = history.Holes{
		First: c.firstHole, Last: c.lastHole, Count: c.holeCount, End: c.holesEnd,
		LastReceipt:  history.Receipt{Sequence: last.Sequence, Committed: last.Committed},
		Recording:    c.fullyRecorded() && !c.losses.Stale,
		AfterHorizon: c.Selection.BeyondHorizon(), Shared: c.Observed.Shared(c.Subject.String()),
	}
	return err
}

// Doubts returns what is known about the holes of a lost slot. The caller adds the verdicts.
func (e *Evidence) Doubts() verdict.Doubts {
	lacksZonedTime := func(t rowset.Table) bool { return t.Created == "" || t.Zoneless }
	return verdict.Doubts{
		Holes: e.history.Holes.Count, Recent: e.history.RecentHoles(), Forked: e.past.Fork.At != 0,
		RepeatableIDs:  e.LastKey != stream.Key{} && !rowset.IsRandom(e.LastKey),
		UpdatesLookNew: slices.ContainsFunc(e.Rows.Tables, lacksZonedTime),
	}
}

// HolesInLedger reports whether a lost slot has left holes in a ledger that is otherwise whole, and was not erased or
// restored.
func (e *Evidence) HolesInLedger() bool {
	return e.history.Holes.Count > 0 && e.history.Holes.Recording
}

// Inquiry is what a repair adds to the facts, from its verdicts and its journal.
type Inquiry struct {
	Doubts verdict.Doubts
	// Reissued counts the messages without a receipt whose ids belong to other rows now, and ReissuedIn has their
	// sequences.
	Reissued   uint64
	ReissuedIn ledger.Range
	Repairing  bool          // see [history.Facts]
	Watch      time.Duration // for which the stream may be watched for a second primary
}

// History is the database's past, with the messages that it lacks.
type History struct {
	history.History
	First     uint64 // the sequence of the first of the named events
	NumericID bool   // the newest has an id that a sequence can issue again

	lost lostEvents // the named events
}

// History assesses the database's past: which stored events were rolled back, and whether there is a second primary. It
// adds three things to the collected facts: the repair's inquiry, the slot's messages that the database does not know,
// and since when the server takes writes. Where the facts cannot decide about a second primary, it watches the stream.
// Only a comparison that is complete, or begins at a horizon, can name events.
func (c *Comparison) History(ctx context.Context, in Inquiry) (h History, err error) {
	f := c.history
	f.Repairing = in.Repairing
	f.Holes.RowsInDoubt = in.Doubts.AtHole+in.Doubts.AfterFork > 0
	f.Holes.BeforeFork = in.Doubts.BeforeFork
	if c.messagesRead > 0 && (c.Complete() || c.Selection.BeyondHorizon()) {
		if f.Orphans, err = c.findOrphans(ctx, in, &h); err != nil {
			return h, err
		}
	}
	if f.Orphans.LastCommit != 0 || f.Holes.Last != 0 {
		// The WAL writer starts at the end of recovery.
		err := c.ledger.Conn.QueryRow(ctx, `SELECT coalesce((SELECT (extract(epoch FROM backend_start) * 1000000)::bigint
			FROM pg_stat_activity WHERE backend_type = 'walwriter'), 0)`, pgx.QueryExecModeExec).Scan(&f.Server.Writable)
		if err != nil {
			return h, err
		}
	}
	h.History = history.Assess(f)
	if !h.SecondPrimary && h.WatchEvents {
		if h.SecondPrimary, err = c.eventArrives(ctx, in.Watch); err != nil {
			return h, err
		}
	}
	if !h.SecondPrimary && h.WatchSequence {
		h.SecondPrimary, err = c.streamGrows(ctx, in.Watch)
	}
	return h, err
}

// findOrphans counts the orphans: the slot's messages whose transactions this database does not show as committed. It
// returns their number and commit times, with the last commit among the slot's other events. In h it sets lost,
// First and NumericID.
func (c *Comparison) findOrphans(ctx context.Context, in Inquiry, h *History) (orphans history.Orphans, err error) {
	var lastSequence uint64 // of the message of another history that committed last
	ofThisHistory := func(p proof) { orphans.LastKnown = max(orphans.LastKnown, p.Committed) }
	ofAnotherHistory := func(p proof) {
		orphans.FirstCommit = min(cmp.Or(orphans.FirstCommit, p.Committed), p.Committed)
		if p.Committed >= orphans.LastCommit {
			orphans.LastCommit = p.Committed
			lastSequence = p.Sequence
		}
	}
	err = c.join(ctx, func(g group) error {
		for _, p := range g.proofs {
			switch {
			case g.revisited: // an earlier row with this id had the same proofs
			case p.Source != verdict.Receipt && !p.ofLineage: // neither a receipt nor a message of the slot
			case c.needsNoReceipt(p.Sequence):
				ofThisHistory(p)
			case c.outcomeOf(&g, &p) != verdict.Committed:
				orphans.Events++
				h.lost.add(p.Sequence)
				ofAnotherHistory(p)
			// The message's id may belong to another row now. But if the ledger was empty, the lack of a receipt shows
			// nothing, and the message may be this server's own.
			case in.ReissuedIn.Has(p.Sequence) && c.hadChunks:
				ofAnotherHistory(p)
			default:
				ofThisHistory(p)
			}
		}
		return nil
	})
	if err != nil || lastSequence == 0 {
		return orphans, err
	}
	if orphans.Events > 0 {
		h.First = in.ReissuedIn.With(h.lost.lowest[0]).First
	}
	orphans.Reissued = in.Reissued
	h.lost.reissued = in.Reissued
	err = c.describeLastOrphan(ctx, lastSequence, &orphans, h)
	return orphans, err
}

// describeLastOrphan reads the message of another history that committed last. It notes in h whether its id is a
// number, and in orphans whether this cluster sent it, and whether retention cannot explain its lack of a row.
func (c *Comparison) describeLastOrphan(
	ctx context.Context, sequence uint64, orphans *history.Orphans, h *History,
) error {
	m, err := c.Reader().At(ctx, sequence)
	if err != nil && !errors.Is(err, stream.ErrNoMessage) {
		return err
	}
	_, errNumber := strconv.ParseInt(m.EventID, 10, 64)
	h.NumericID = errNumber == nil
	orphans.SameCluster = m.Origin.System == c.State.SystemID
	// Retention leaves messages without rows only from the start of the stream, and at sequences that the ledger
	// accounts for.
	recording := c.header.UnrecordedThrough == 0 && len(c.baselines) > 0
	orphans.Unpruned = c.pruning.AmongRows(sequence) || recording && !c.needsNoReceipt(sequence)
	return nil
}

// eventArrives watches the stream for up to watch. It reports whether an event of the slot arrives that was committed
// after this server was seen without the slot, and so must be from a second primary.
func (c *Comparison) eventArrives(ctx context.Context, watch time.Duration) (bool, error) {
	for began := time.Now(); ; {
		m, err := c.lastOfLineage(ctx)
		if err != nil {
			return false, err
		}
		if arrived := m.CommittedAt.After(c.State.At); arrived || time.Since(began) > watch {
			return arrived, nil
		}
		if err := servers.Pause(ctx, pollEvery); err != nil {
			return false, err
		}
	}
}

// streamGrows reports whether the stream gets a message while it is watched. It counts only the second half of the
// time, since the last events of a former primary can still be on their way.
func (c *Comparison) streamGrows(ctx context.Context, watch time.Duration) (bool, error) {
	var seen [2]uint64
	for i := range seen {
		if err := servers.Pause(ctx, watch/2); err != nil {
			return false, err
		}
		o, err := Observe(ctx, c.nc, c.Config)
		if err != nil {
			return false, err
		}
		seen[i] = o.LastSeq
	}
	return seen[1] > seen[0], nil
}
