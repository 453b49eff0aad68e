package inbox

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
)

// takeAgain waits until all lanes are offered again, and returns their events in the order of the stream. It fails the
// test if a lane is handed out, because no worker is there to give it back.
func takeAgain(t testing.TB, l *lanes) []*delivery {
	t.Helper()
	if idle := l.idle(); len(idle) != l.len() {
		t.Fatalf("the lanes have %q, and only %q are not handed out", joined(l.all()), joined(idle))
	}
	if l.len() == 0 {
		return nil
	}
	sandbox.WaitFor(t, limit, "each lane is offered once", func() (bool, error) {
		l.mu.Lock()
		defer l.mu.Unlock()
		return len(l.ready) == len(l.lanes), nil
	})
	events := l.take(l.len())
	slices.SortFunc(events, func(a, b *delivery) int { return int(a.StreamSequence) - int(b.StreamSequence) })
	return events
}

// refuseRows makes each new row of these tables fail, until the returned function is called.
func (m *consumerWorld) refuseRows(tables ...string) (allow func()) {
	m.t.Helper()
	for _, table := range tables {
		m.exec(`ALTER TABLE ` + table + ` ADD CONSTRAINT refused CHECK (false) NOT VALID`)
	}
	return func() {
		for _, table := range tables {
			m.exec(`ALTER TABLE ` + table + ` DROP CONSTRAINT refused`)
		}
	}
}

// batchEnd is where the events of a batch are after one turn of a worker.
type batchEnd struct {
	effects, dead, held string
	waiting             string // in the lanes
	answers             string // to JetStream, for each event
	attempts            int    // that count against e2
}

// A batch has e0, e2 and e4 of one aggregate, and e1, e3 and e5 of another. Whatever becomes of e2, e4 goes on only if
// e2 is recorded (I18), only recorded events are answered (I16), and the other aggregate is not held up.
func TestWhatFollowsAFailureInABatch(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	type step = func(context.Context, pgx.Tx) error
	returns := func(err error) step { return func(context.Context, pgx.Tx) error { return err } }
	fails := returns(errors.New("out of stock"))
	panics := func(context.Context, pgx.Tx) error { panic("out of mind") }
	commitsAndFails := func(ctx context.Context, tx pgx.Tx) error { return errors.Join(tx.Commit(ctx), fails(ctx, tx)) }
	losesSession := func(ctx context.Context, tx pgx.Tx) error {
		return errors.Join(tx.Conn().Close(ctx), fails(ctx, tx))
	}
	skipsANumber := func(events []*delivery) {
		events[2].Sequence++
		events[4].Sequence++
	}
	const allButE2, allBeforeE2 = "e0 e1 e3 e4 e5", "e0 e1 e3 e5"
	waits := func(attempts int) batchEnd {
		return batchEnd{effects: allBeforeE2, waiting: "e2 e4", answers: "ack ack - ack - ack", attempts: attempts}
	}
	dies := func(attempts int) batchEnd {
		return batchEnd{effects: allButE2, dead: "e2", answers: "ack ack term ack ack ack", attempts: attempts}
	}
	const allAcked = "ack ack ack ack ack ack"
	for name, c := range map[string]struct {
		cfg     Config
		atE2    step // in place of its effect
		prepare func([]*delivery)
		refused []string // tables
		want    batchEnd
	}{
		"failure":               {atE2: fails, want: waits(1)},
		"panic":                 {atE2: panics, want: waits(1)},
		"lost session":          {atE2: losesSession, want: waits(1)},
		"rollback":              {atE2: endings()["rollback"], want: waits(1)},
		"last attempt":          {cfg: Config{Attempts: 1}, atE2: fails, want: dies(1)},
		"permanent failure":     {atE2: returns(ErrPermanent), want: dies(1)},
		"commit and failure":    {atE2: commitsAndFails, want: dies(1)},
		"unwritten dead letter": {atE2: returns(ErrPermanent), refused: []string{DeadTable}, want: waits(1)},
		"refused gap":           {cfg: Config{OnGap: GapFail}, prepare: skipsANumber, want: dies(0)},
		"awaited gap": {
			cfg: Config{OnGap: GapWait, GapPatience: time.Hour, Attempts: 1}, prepare: skipsANumber, want: waits(0),
		},
		"refused gap, unwritten dead letter": {
			cfg: Config{OnGap: GapFail}, prepare: skipsANumber, refused: []string{DeadTable}, want: waits(0),
		},
		"Hold": {
			cfg: Config{Hold: true}, atE2: fails,
			want: batchEnd{effects: allBeforeE2, held: "e2 e4", answers: allAcked, attempts: 1},
		},
		"Hold, unwritten queue": {cfg: Config{Hold: true}, atE2: fails, refused: []string{HeldTable}, want: waits(1)},
		"Hold, permanent failure": {
			cfg: Config{Hold: true}, atE2: returns(ErrPermanent),
			want: batchEnd{
				effects: allBeforeE2, dead: "e2", held: "e4", answers: "ack ack term ack ack ack", attempts: 1,
			},
		},
		"behind a queue": {
			prepare: func([]*delivery) { m.insertHeld(m.event(6, 2)) },
			want:    batchEnd{effects: "e1 e3 e5", held: "e0 e2 e4 e6", answers: allAcked},
		},
		"behind a queue that takes no more": {
			prepare: func([]*delivery) { m.insertHeld(m.event(6, 2)) }, refused: []string{HeldTable},
			want: batchEnd{effects: "e1 e3 e5", held: "e6", waiting: "e0 e2 e4", answers: "- ack - ack - ack"},
		},
		"behind two queues": {
			prepare: func([]*delivery) { m.insertHeld(m.event(6, 2), m.event(7, 2)) },
			want:    batchEnd{held: "e0 e1 e2 e3 e4 e5 e6 e7", answers: allAcked},
		},
		"deadly, but processed": {
			prepare: func(events []*delivery) {
				events[2].deliveries = suspicious
				events[2].ends = deadly
				m.exec(claim, m.name, "e2")
			},
			want: batchEnd{effects: allButE2, answers: allAcked, attempts: 1},
		},
	} {
		for _, inBatches := range []bool{false, true} {
			m.startOver()
			events := m.events(6, 2)
			answers := answerable(events)
			if c.prepare != nil {
				c.prepare(events)
			}
			r := m.session(handlingE2(c.cfg, inBatches, c.atE2))
			r.pinned = false // without a delivery it has no pin, and would count as replaced
			r.lanes.put(events...)
			allow := m.refuseRows(c.refused...)
			r.work(t.Context(), r.lanes.take(len(events)), map[string]bool{})
			allow()
			got := batchEnd{
				effects: m.idsIn("effects"), dead: m.idsIn(DeadTable), held: m.idsIn(HeldTable),
				waiting: joined(takeAgain(t, r.lanes)), answers: answers(), attempts: events[2].attempts,
			}
			if got != c.want {
				t.Errorf("%s, HandleBatch %t:\n got %+v\nwant %+v", name, inBatches, got, c.want)
			}
			if !slices.IsSorted(m.effects("a0")) || !slices.IsSorted(m.effects("a1")) {
				t.Errorf("%s, HandleBatch %t: the effects are %v", name, inBatches, m.effects(""))
			}
		}
	}
}

// handlingE2 adds a handler that takes the step for e2, and gives the other events their effects.
func handlingE2(cfg Config, inBatches bool, step func(context.Context, pgx.Tx) error) Config {
	cfg.FirstPause = time.Millisecond
	cfg.Batch = DefaultBatch
	cfg.Handle = func(ctx context.Context, tx pgx.Tx, msg Message) error {
		if msg.ID == "e2" {
			return step(ctx, tx)
		}
		return effect(ctx, tx, msg)
	}
	if inBatches {
		cfg.HandleBatch = func(ctx context.Context, tx pgx.Tx, batch []Message) error {
			if slices.ContainsFunc(batch, func(msg Message) bool { return msg.ID == "e2" }) {
				return step(ctx, tx)
			}
			return effectOfBatch(ctx, tx, batch)
		}
	}
	return cfg
}

// After an attempt that does not count, the worker still gives the lane up, so the next event does not overtake (I18).
func TestInterruptedAttemptGivesItsLaneUp(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	expectGivenUp := func(ctx context.Context, name string, r *heldServer) {
		r.Attempts = 1
		d := m.event(0, 1)
		r.lanes.put(d)
		givenUp := map[string]bool{}
		r.work(ctx, r.lanes.take(1), givenUp)
		if waiting := joined(takeAgain(t, r.lanes)); !givenUp[d.lane] || waiting != "e0" || d.attempts != 0 {
			t.Errorf("%s: given up: %v; %q wait after %d attempts", name, givenUp, waiting, d.attempts)
		}
	}
	stopped, stop := context.WithCancel(t.Context())
	stop()
	expectGivenUp(stopped, "stop", m.heldServer(Config{}))
	expectGivenUp(t.Context(), "no connection", m.heldServer(Config{DB: &refusingDB{m.pool, "x"}}))
	expectGivenUp(t.Context(), "outage after the handler's failure",
		m.heldServer(Config{DB: &refusingDB{m.pool, ".x"}, Handle: failing(set())}))

	pool := m.poolOf(m.behindPgBouncer() + "&default_query_exec_mode=exec")
	pooled := m.heldServer(Config{DB: pool, Handle: faultless(`EXECUTE missing`)})
	m.must(pooled.db.Inspect(t.Context(), func(pgx.Tx) error { return nil }))
	expectGivenUp(t.Context(), "lost prepared statement", pooled)
}

// refusingDB refuses some transactions, and begins the others. It belongs to one goroutine at a time.
type refusingDB struct {
	DB
	refusals string // a character for each of the next transactions: "x" to refuse it, and "." to begin it
}

func (db *refusingDB) Begin(ctx context.Context) (pgx.Tx, error) {
	refused := strings.HasPrefix(db.refusals, "x")
	db.refusals = db.refusals[min(1, len(db.refusals)):]
	if refused {
		return nil, errors.New("connection refused")
	}
	return db.DB.Begin(ctx)
}

// The pauses between attempts double up to MaxPause, also after more attempts than a duration has bits.
func TestPauseOfAnEventIsBounded(t *testing.T) {
	t.Parallel()
	s := &service{Config: Config{FirstPause: time.Second, MaxPause: time.Minute}}
	d := &delivery{}
	want := time.Second
	for range 2000 {
		if pause := s.nextPause(d); (pause - want).Abs() > want/4 {
			t.Fatalf("pause %d is %s, want about %s", d.pauses, pause, want)
		}
		want = min(2*want, time.Minute)
	}
}
