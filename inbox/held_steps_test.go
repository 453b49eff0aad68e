package inbox

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/internal/sandbox"
)

// These tests take the steps by which events enter and leave inbox_held one by one.

// A queue holds each delivery of its aggregate. A dead letter holds a delivery only with Hold, but always an event that
// comes from inbox_held. Neither holds another aggregate, or a duplicate.
func TestWhatHoldsAnAggregate(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	earlier := m.event(0, 2)
	queue := func() { m.insertHeld(earlier) }
	dead := func() { m.insertDead(earlier, "out of stock") }
	note := func() { m.insertDead(earlier, inboxrow.NoteMark) }
	processed := func() { m.exec(claim, m.name, "e2") }
	for name, c := range map[string]struct {
		state                 []func()
		loaded                bool // the events come from inbox_held
		withHold, withoutHold bool
	}{
		"delivery, queue":        {[]func(){queue}, false, true, true},
		"delivery, dead letter":  {[]func(){dead}, false, true, false},
		"delivery, crash note":   {[]func(){note}, false, false, false},
		"duplicate, queue":       {[]func(){queue, processed}, false, false, false},
		"loaded":                 {nil, true, false, false},
		"loaded, dead letter":    {[]func(){dead}, true, true, true},
		"loaded, crash note":     {[]func(){note}, true, false, false},
		"loaded duplicate, dead": {[]func(){dead, processed}, true, false, false},
	} {
		for hold, want := range map[bool]bool{true: c.withHold, false: c.withoutHold} {
			r := m.heldServer(Config{Hold: hold})
			for _, others := range []int{0, 1} {
				m.startOver()
				batch := []*delivery{m.event(1, 2), m.event(2, 2)}[1-others:]
				if c.loaded {
					m.insertHeld(batch...)
					batch = m.loadHeld(r)
					slices.Reverse(batch) // so that e2 is not the first
				} else if others > 0 {
					batch = slices.Insert(batch, 0, &delivery{Message: Message{ID: "without an aggregate"}})
				}
				for _, prepare := range c.state {
					prepare()
				}
				err := r.process(t.Context(), batch)
				held, isHeld := errors.AsType[heldError](err)
				if isHeld != (err != nil) || held["a0"] != want || len(held) > 1 || isHeld != want {
					t.Errorf("%s, Hold %t: %q return %#v", name, hold, joined(batch), err)
				}
			}
		}
	}
}

// Two events of a queue are loaded, and a third one waits in the table. Only a finished event loses its row, and only
// the one that has failed gets a pause. Hold does not matter for a queue that exists.
func TestRowsOfALoadedQueue(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	const rows = `(SELECT concat_ws(':', event_id, attempts, loads, due_at > now()) AS event_id FROM inbox_held) h`
	for name, c := range map[string]struct {
		result    error // of the handler for e0
		processed bool
		want      string // each row with its attempts and loads, and whether it has a pause
	}{
		"handled":     {want: "e2:3:0:f"},
		"duplicate":   {processed: true, want: "e2:3:0:f"},
		"failed":      {result: errors.New("out of stock"), want: "e0:4:0:t e1:3:0:f e2:3:0:f"},
		"dead letter": {result: ErrPermanent, want: "e1:3:0:f e2:3:0:f"},
	} {
		for hold, aggregate := range map[bool]string{true: "a0", false: strings.Repeat("ä", 300)} {
			m.startOver()
			r := m.heldServer(Config{Hold: hold, FirstPause: time.Hour, MaxPause: time.Hour})
			r.Handle = func(context.Context, pgx.Tx, Message) error { return c.result }
			events := m.events(3, 1)
			for _, d := range events {
				d.Header = m.message(d.ID, aggregate, 0).Header
				d.Data = nil
				d.readHeaders()
			}
			m.insertHeld(events[:2]...)
			m.exec(`UPDATE inbox_held SET attempts = 3 WHERE consumer = $1`, m.name)
			r.lanes.put(m.loadHeld(r)...)
			m.insertHeld(events[2])
			m.exec(`UPDATE inbox_held SET attempts = 3 WHERE consumer = $1`, m.name)
			if c.processed {
				m.exec(claim, m.name, "e0")
			}
			r.work(t.Context(), r.lanes.take(2), map[string]bool{})
			if got := m.idsIn(rows); got != c.want || r.lanes.len() > 0 {
				t.Errorf("%s, Hold %t: the rows are %q, and the lanes have %q", name, hold, got, joined(r.lanes.all()))
			}
		}
	}
}

// A held event that fails for good loses its row on each path of bury. Otherwise it would be loaded for ever.
func TestBuriedEventLeavesItsQueue(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	r := m.heldServer(Config{})
	for wantDead, before := range map[string]*delivery{
		"":                  fromSlot(m.event(0, 1), "billing", "7"),
		"e0 from billing@7": fromSlot(m.event(0, 2), "orders", "7"),
	} {
		m.startOver()
		if wantDead != "" {
			before.Data = []byte("another event")
		}
		m.must(r.process(t.Context(), []*delivery{before}))
		m.insertHeld(fromSlot(m.event(0, 1), "billing", "7"), m.event(1, 1))
		_, err := r.bury(t.Context(), m.loadHeld(r)[0], ErrPermanent)
		if dead, held := m.idsIn(DeadTable), m.idsIn(HeldTable); err != nil || dead != wantDead || held != "e1" {
			t.Errorf("bury returns %v; dead: %q, want %q; held: %q", err, dead, wantDead, held)
		}
	}
}

// Only the front decides whether a queue is due. A queue is loaded in the order of its places, which after a lost
// stream is not that of the stream sequences, and not a second time while it has a lane.
func TestWhichQueuesAreLoaded(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	r := m.heldServer(Config{})
	for name, c := range map[string]struct {
		paused string
		lanes  []string
		want   string
	}{
		"both":                      {want: "e0 e2 e1 e3"},
		"front of the first paused": {paused: "e0", want: "e1 e3"},
		"front of the next paused":  {paused: "e1", want: "e0 e2"},
		"later events paused":       {paused: "e2 e3", want: "e0 e2 e1 e3"},
		"one has a lane":            {lanes: []string{"a0"}, want: "e1 e3"},
	} {
		m.startOver()
		events := m.events(4, 2)
		for _, d := range events {
			d.StreamSequence = 10 - d.StreamSequence
		}
		m.insertHeld(events...)
		m.exec(`UPDATE inbox_held SET due_at = now() + interval '1 day' WHERE consumer = $1 AND event_id = ANY ($2)`,
			m.name, strings.Fields(c.paused))
		m.exec(`UPDATE inbox_held SET loads = 2 WHERE consumer = $1 AND event_id IN ('e0', 'e1')`, m.name)
		page, err := r.loadHeldPage(t.Context(), "", census{lanes: c.lanes}, payloadBudget)
		m.must(err)
		if got := joined(page.events); got != c.want {
			t.Fatalf("%s: %q are loaded", name, got)
		}
		if !page.events[0].suspect() || page.events[1].suspect() {
			t.Errorf("%s: only the third load must make an event a suspect", name)
		}
	}
}

// One round of loadDue reaches the queues behind a full page, behind queues that are not due, and behind a page that
// its payloads have ended. Of a long queue it loads the front.
func TestEachDueQueueIsReached(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	const aggregates = 2*heldAggregates + 1
	m.insertHeld(m.events(aggregates, aggregates)...)
	r := m.heldServer(Config{})
	expectLoaded := func(want int) {
		t.Helper()
		r.lanes = newLanes()
		if loaded, err := r.loadDue(t.Context()); err != nil || loaded != want || r.lanes.len() != want {
			t.Fatalf("%d events are loaded and %d are in the lanes, want %d: %v", loaded, r.lanes.len(), want, err)
		}
	}
	expectLoaded(aggregates)
	if loaded, err := r.loadDue(t.Context()); err != nil || loaded > 0 {
		t.Errorf("%d events are loaded a second time: %v", loaded, err)
	}

	page, err := r.loadHeldPage(t.Context(), "", census{}, 1)
	if err != nil || joined(page.events) != "e0" || page.last != "a0" || !page.full {
		t.Errorf("with room for one queue, the page is %+v: %v", page, err)
	}

	m.exec(`UPDATE inbox_held SET due_at = now() + interval '1 day' WHERE consumer = $1 AND aggregate_id <> 'a99'`,
		m.name)
	expectLoaded(1)

	m.startOver()
	long := m.events(2*heldPerQueue, 1)
	for _, d := range long {
		d.StreamSequence = 100 - d.StreamSequence
	}
	m.insertHeld(long...)
	expectLoaded(heldPerQueue)
	if got := joined(r.lanes.take(len(long))); got != joined(long[:heldPerQueue]) {
		t.Errorf("of a long queue, %q are loaded", got)
	}
}

// The events behind one that inbox_held cannot take are neither acked nor held, and their lane goes on (I16, I18).
func TestHoldAcksOnlyWhatItHasStored(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	for _, id := range []string{"", "\xff", "e\x00", noise(4000)} {
		m.startOver()
		r := m.session(Config{Hold: true})
		events := m.events(4, 1)
		events[2].ID = id
		answers := answerable(events)
		r.lanes.put(events...)
		r.hold(t.Context(), r.lanes.take(1)[0], 0)
		if held := m.idsIn(HeldTable); held != "e0 e1" || answers() != "ack ack - -" {
			t.Errorf("id %.9q: %q are held, and the answers are %q", id, held, answers())
		}
		if waiting := takeAgain(t, r.lanes); !slices.Equal(waiting, events[2:]) || r.waitsInTable(events[2]) {
			t.Errorf("id %.9q: %.9q wait in the lane", id, idsOf(waiting))
		}
	}
}

// No queue is loaded for an empty aggregate, so such an event waits in memory even with Hold.
func TestEventWithoutAnAggregateIsNeverHeld(t *testing.T) {
	t.Parallel()
	s := &service{Config: Config{Hold: true}}
	if s.waitsInTable(&delivery{Message: Message{ID: "e0"}}) {
		t.Error("the event waits in inbox_held")
	}
}

// A replica freezes in a held event or in a retry. Its successor ends that transaction, and drains the queue.
func TestServerOfHeldEventsEvictsAFrozenReplica(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	for name, begin := range map[string]func(context.Context, *service){
		"held event": func(ctx context.Context, s *service) {
			r := s.newHeldServer()
			context.AfterFunc(ctx, func() { close(r.ending) })
			page, err := r.loadHeldPage(ctx, "", census{}, payloadBudget)
			if err != nil {
				t.Error(err)
				return
			}
			_ = r.process(ctx, page.events)
		},
		"retry": func(ctx context.Context, s *service) {
			r := s.newRetrier()
			context.AfterFunc(ctx, func() { close(r.ending) })
			_ = r.handleDead(ctx, &delivery{Message: Message{ID: "e1"}})
		},
	} {
		m.startOver()
		m.insertHeld(m.event(0, 2))
		m.insertDead(m.event(1, 2), "out of stock")
		inWork := make(chan struct{})
		frozen := m.idleService(Config{Handle: func(ctx context.Context, _ pgx.Tx, _ Message) error {
			close(inWork)
			<-ctx.Done()
			return ctx.Err()
		}})
		frozen.replica = 2
		thaw := inBackground(t, func(ctx context.Context) { begin(ctx, frozen) })
		sandbox.WaitFor(t, limit, "the handler runs", func() (bool, error) { return ended(inWork), nil })
		m.exec(`INSERT INTO inbox_replicas VALUES ($1, 2, '', 0, now() - interval '1 hour') ON CONFLICT DO NOTHING`,
			m.name)

		log := &logBuffer{}
		stop := inBackground(t, m.idleService(Config{Log: log.logger(), EvictAfter: 10 * time.Millisecond}).serveHeld)
		sandbox.WaitFor(t, limit, fmt.Sprintf("the transaction of the %s is ended", name), func() (bool, error) {
			return log.count("ended the open transactions") > 0, nil
		})
		m.untilRows(HeldTable, 0)
		// No late eviction may meet the next case.
		m.exec(`DELETE FROM inbox_replicas WHERE consumer = $1 AND replica = 2 AND reads = ''`, m.name)
		stop()
		thaw()
		m.expectEffects("e0")
	}
}

// Messages with one id can be different events, and each is acked when it is held. So each gets a row, in a table that
// outlasts a crash of the database.
func TestEachHeldMessageHasALastingRow(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	laterCopy, ofAnotherStream, ofARecreatedStream := m.event(0, 1), m.event(0, 1), m.event(0, 1)
	laterCopy.StreamSequence++
	ofAnotherStream.Stream = "OTHER"
	ofARecreatedStream.ID = "e1"
	m.insertHeld(m.event(0, 1), laterCopy, ofAnotherStream, ofARecreatedStream)
	m.expectRows(HeldTable, 4)
	m.expectRows(`pg_class WHERE relkind = 'r' AND relpersistence = 'u' AND relname <> 'inbox_replicas'`, 0)
}

// Queues count whenever inbox_held can be used, also without the newest column of another table. Without it, Hold and
// Partitions are refused, because nobody would serve their events.
func TestWhichTablesAllowQueues(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.removeNeighbours()
	for _, c := range []struct {
		change string
		want   bool
	}{
		{`SELECT`, true},
		{`ALTER TABLE inbox_consumers DROP history`, true},
		{`ALTER TABLE processed_events DROP fingerprint`, false},
		{DDL() + `DROP TABLE inbox_replicas`, false},
	} {
		m.exec(c.change)
		for i, cfg := range []Config{{}, {Hold: true}, {Partitions: []jetstream.Consumer{nil}}} {
			s := m.idleService(cfg)
			s.extended = !c.want
			err := s.checkDatabase(t.Context())
			if s.extended != c.want || errors.Is(err, ErrTables) != (i > 0 && !c.want) {
				t.Errorf("after %.50q, service %d uses inbox_held: %t; the error is %v", c.change, i, s.extended, err)
			}
		}
	}
}
