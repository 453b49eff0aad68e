package main

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/test/sim/history"
	"github.com/relay/relay/test/sim/jsmodel"
	"github.com/relay/relay/test/sim/pgmodel"
	"github.com/relay/relay/test/sim/simnet"
)

const slotName = "outbox_relay"

// world is a running schedule: the models, the relays and the checker, all in one bubble.
type world struct {
	plan  Plan
	log   *history.Log
	check *history.Checker
	pg    *pgmodel.Server
	js    *jsmodel.Server
	slot  slot.Config

	rngMu   sync.Mutex
	rng     *rand.Rand // for latencies
	startMu sync.Mutex
	relays  []*relay // the present relays, by number
	all     []*relay // all relays that were ever started
	events  int
	rows    map[string]pgmodel.Row
	skip    map[string]bool // transactions that the relays must skip, by order of the operator
	closing atomic.Bool     // no relay may start any more
	ended   bool            // the slot is lost: relays may end by themselves
	pending *errands
	repairs repairs

	trapMu   sync.Mutex
	onStore  []trap
	onRepair []trap // sprung when a repair has stored an event
	onMark   []trap // sprung by a confirmation
	onResume []trap // sprung when a relay has learned where the stream ends
}

// trap is a fault that waits for a number of events, for example stored messages.
type trap struct {
	left int
	do   func()
}

// random returns one of the plan's sequences of random numbers, which are the same in every run.
func (p Plan) random(stream uint64) *rand.Rand {
	return rand.New(rand.NewPCG(p.Seed, stream)) //nolint:gosec // repeatable on purpose
}

func newWorld(plan Plan) *world {
	table, err := outbox.ParseTable("public.outbox")
	if err != nil {
		panic(err)
	}
	w := &world{
		plan: plan, rows: map[string]pgmodel.Row{}, skip: map[string]bool{}, log: history.NewLog(), rng: plan.random(1),
		pending: newErrands(), slot: slot.Config{Slot: slotName, Publication: slotName, Tables: []outbox.Table{table}},
	}
	w.check = history.NewChecker(w.log, slotName+"@"+pgmodel.System)
	w.check.Repairs = slotName + outbox.RepairSuffix + "@" + pgmodel.System
	w.check.Reorders = plan.reorders()
	set := plan.Set
	w.pg = pgmodel.New(pgmodel.Config{
		Slot: w.slot, Major: set.Major, Chatter: set.Chatter, Ahead: set.Ahead, Pace: set.Pace, ReleaseTime: set.Release,
	}, observer{w}, w.log, plan.random(2))
	w.js = jsmodel.New(jsmodel.Config{
		Stream: "OUTBOX", Prefix: "outbox.", Refused: "outbox." + refusedTopic, Replicated: set.Replicated, Batched: set.Batched,
		Atomic: set.Batched, Shared: set.Fence != "", Terse: true, Window: set.DupWindow, AckDelay: set.AckDelay, Quorum: set.Quorum,
	}, observer{w}, w.log, plan.random(3))
	w.relays = make([]*relay, set.Relays)
	for i := range w.relays {
		w.start(i)
	}
	return w
}

func (w *world) link() simnet.Link {
	return simnet.Link{Buffer: w.plan.Set.Buffer, Latency: func() time.Duration {
		if w.plan.Set.Latency == 0 {
			return 0
		}
		w.rngMu.Lock()
		defer w.rngMu.Unlock()
		return time.Duration(w.rng.Int64N(int64(w.plan.Set.Latency)))
	}}
}

// natsLink configures a connection to NATS. Its buffer is so large that only a fault can fill it.
func (w *world) natsLink() simnet.Link {
	l := w.link()
	l.Buffer, l.NeverWait = max(16*l.Buffer, 32<<10), true
	jitter := l.Latency
	l.Latency = func() time.Duration { return w.plan.Set.Distance + jitter() }
	return l
}

// later calls do after a time. The schedule waits for it.
func (w *world) later(after time.Duration, do func()) {
	w.pending.Go(func() {
		time.Sleep(after) //nolint:forbidigo // simulated
		do()
	})
}

// spring counts traps down, and starts those that are due on goroutines of their own, because
// the caller holds a server's lock.
func (w *world) spring(traps *[]trap) {
	w.trapMu.Lock()
	defer w.trapMu.Unlock()
	for i := 0; i < len(*traps); i++ {
		t := &(*traps)[i]
		if t.left--; t.left <= 0 {
			w.pending.Go(t.do)
			*traps = slices.Delete(*traps, i, i+1)
			i--
		}
	}
}

func (w *world) set(traps *[]trap, after int, do func()) {
	w.trapMu.Lock()
	defer w.trapMu.Unlock()
	*traps = append(*traps, trap{left: after, do: do})
}

// observer reports what happens in the models to the checker, and springs the traps.
type observer struct{ w *world }

func (o observer) Committed(tx *pgmodel.Tx) {
	ids := make([]string, len(tx.Rows))
	for i, row := range tx.Rows {
		ids[i] = row.ID
	}
	defer func() { // after check.Commit
		for _, row := range tx.Rows {
			if row.Topic == poisonTopic || row.Topic == refusedTopic {
				o.w.check.Poison(row.ID)
			}
		}
	}()
	if len(ids) > 0 {
		o.w.log.Add("postgres", "commits %s..%s: %d events %s to %s", tx.Commit, tx.End, len(ids), ids[0], ids[len(ids)-1])
	}
	o.w.check.Commit(tx.Commit, tx.End, ids)
}

func (o observer) Forgotten(after pglogrepl.LSN) { o.w.check.Forget(after) }

func (o observer) SessionBegan(client string) func(history.Update, pglogrepl.LSN) {
	r := o.w.find(client)
	session := o.w.check.Session(client)
	return func(u history.Update, end pglogrepl.LSN) {
		delay := o.w.plan.Set.ConfirmDelay
		if r == nil || r.stopping.Load() || r.pump.Status().State == pump.StateDraining ||
			time.Since(time.Unix(0, r.thawed.Load())) < time.Second {
			delay = 0 // a thawed relay counts the time in which it was frozen
		}
		session.Confirmed(u, end, delay)
		if u.Flush > 0 {
			o.w.spring(&o.w.onMark)
		}
	}
}

func (o observer) Stored(m jsmodel.Message) {
	o.w.check.Store(m.ID, m.Position)
	if row, ok := o.w.row(m.ID); ok && m.Position != "" && (m.Subject != "outbox."+row.Topic || m.Body != row.Payload ||
		m.Aggregate != row.Aggregate || m.Sequence != row.Sequence || m.Trace != trace(row)) {
		o.w.check.Fail(history.SameMessage, "event %s is stored as %+v, its row is %+v", m.ID, m, row)
	}
	o.w.spring(&o.w.onStore)
	if strings.HasPrefix(m.Position, o.w.check.Repairs) {
		o.w.spring(&o.w.onRepair)
	}
}

func (o observer) Knows(client string, at time.Time) {
	o.w.check.Knows(client, at)
	o.w.spring(&o.w.onResume)
}

// The topics of poison events. The relay itself finds the first one, JetStream refuses the second one.
const (
	poisonTopic  = "a topic with blanks"
	refusedTopic = "huge"
)

// eventID returns the id of the nth event. Half of the ids are UUIDs, because a relay stores UUIDs
// in another way than other ids.
func eventID(n int) string {
	if n%2 == 0 {
		return fmt.Sprintf("00000000-0000-4000-8000-%012d", n)
	}
	return fmt.Sprintf("e%05d", n)
}

// rowOf returns the row of the nth event.
func rowOf(n int) pgmodel.Row {
	row := pgmodel.Row{
		ID: eventID(n), Topic: fmt.Sprintf("topic%d", n%3), Payload: fmt.Sprintf(`{"n": %d}`, n),
		Aggregate: fmt.Sprintf("a%d", n%7), Sequence: fmt.Sprint(n),
	}
	if n%5 == 0 {
		row.Headers = fmt.Sprintf(`{"Trace": "t%d", "Many": ["a", "b"]}`, n)
	}
	return row
}

// trace returns the value of a row's header Trace.
func trace(row pgmodel.Row) string {
	if row.Headers == "" {
		return ""
	}
	return "t" + row.Sequence
}

// row returns the row with an id.
func (w *world) row(id string) (pgmodel.Row, bool) {
	w.trapMu.Lock()
	defer w.trapMu.Unlock()
	row, ok := w.rows[id]
	return row, ok
}

func (o observer) Removed(seq int) { o.w.check.Remove(seq) }

func (o observer) Truncated(last int, crash bool) { o.w.check.Truncate(last, crash) }

// find returns the relay with a name.
func (w *world) find(name string) *relay {
	w.trapMu.Lock()
	defer w.trapMu.Unlock()
	for _, r := range w.all {
		if r.proc.Name == name {
			return r
		}
	}
	return nil
}

// logHandler writes a relay's log to the history.
type logHandler struct {
	log   *history.Log
	who   string
	muted *atomic.Bool
}

func (h logHandler) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelInfo }

func (h logHandler) Handle(_ context.Context, r slog.Record) error {
	if !h.muted.Load() {
		h.log.Add(h.who, "%v", line{r})
	}
	return nil
}

func (h logHandler) WithAttrs([]slog.Attr) slog.Handler { return h }
func (h logHandler) WithGroup(string) slog.Handler      { return h }

// line formats a record only when the history is printed.
type line struct{ r slog.Record }

func (l line) String() string {
	text := l.r.Level.String() + " " + l.r.Message
	l.r.Attrs(func(a slog.Attr) bool {
		text += fmt.Sprintf(" %s=%v", a.Key, a.Value)
		return true
	})
	return text
}
