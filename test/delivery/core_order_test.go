package delivery

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// A row that is inserted early and committed late has an LSN below the confirmed one. Relay delivers the row all the
// same.
func TestRowInsertedEarlyAndCommittedLate(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	watch := w.Watch()
	defer watch.Stop()
	relay := w.Start()
	begin := func(i int) pgx.Tx {
		tx, err := harness.Connect(t, w).Begin(t.Context())
		if err == nil {
			_, err = tx.Exec(t.Context(), fixture.InsertSQL, fixture.EventID(i))
		}
		if err != nil {
			t.Fatal(err)
		}
		return tx
	}
	commit := func(tx pgx.Tx) {
		if err := tx.Commit(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	first, second := begin(11), begin(12)
	fixture.Insert(w, 1, 1)
	w.ExpectIDs([]string{fixture.EventID(1)})
	w.WaitConfirmed()
	harness.Stopped(t, relay)

	relay = w.Start()
	commit(first)
	w.ExpectIDs([]string{fixture.EventID(1), fixture.EventID(11)})
	fixture.Insert(w, 2, 2)
	w.WaitCount(3)
	w.WaitConfirmed()
	relay.Crash()

	relay = w.Start()
	harness.Leads(t, relay)
	commit(second)
	w.ExpectIDs([]string{fixture.EventID(1), fixture.EventID(11), fixture.EventID(2), fixture.EventID(12)})
	w.WaitConfirmed()
	harness.Stopped(t, relay)
}

// I5: relay is killed again and again while events are written. PostgreSQL sends again what was not confirmed, and the
// stream gets each event once.
func TestI5_KillsLoseAndDoubleNothing(t *testing.T) {
	t.Parallel()
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	watch := w.Watch()
	defer watch.Stop()
	halt := pace(t, w, 1)
	for kills := range sandbox.Scale(6, 12) {
		before := w.Count()
		relay := w.Start("--window=" + []string{"8192", "16"}[kills%2])
		harness.Leads(t, relay)
		if kills%3 == 2 { // right after it has begun to catch up
			w.WaitCount(before + 1)
		} else {
			sandbox.AnyMoment(t, 300*time.Millisecond, 700*time.Millisecond)
		}
		relay.Crash()
	}
	events := halt()
	relay := w.Start()
	w.ExpectIDs(fixture.EventIDs(1, events))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
	if n := w.Count(); n != events {
		t.Errorf("%d messages at the end", n)
	}
}

// A full stream refuses an event. The events behind the refused event wait, so the order stays.
func TestRefusedEventIsNotOvertaken(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	events := 100
	w := harness.New(t, harness.Config{Stream: func(c *jetstream.StreamConfig) { c.MaxMsgs = 2; harness.Window100ms(c) }})
	watch := w.Watch()
	relay := w.Start()
	harness.Leads(t, relay)
	fixture.InsertAtOnce(w, 1, events)
	stream := w.Stream()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	var taken []harness.Message
	for len(taken) < events {
		<-tick.C
		m, ok := takeOldest(t, stream)
		if ok {
			taken = append(taken, m)
		}
		if t.Context().Err() != nil {
			return
		}
	}
	ids := make([]string, len(taken))
	for i, m := range taken {
		ids[i] = m.ID
	}
	if want := fixture.EventIDs(1, events); !slices.Equal(ids, want) {
		t.Error(harness.Difference(want, ids))
	}
	w.WaitConfirmed()
	watch.StopWith(taken)
	oneHolder(t, watch)
	harness.Stopped(t, relay)
	if n := w.Count(); n != 0 {
		t.Errorf("%d more messages", n)
	}
}

// takeOldest removes the oldest message of a stream and returns it; false if there is none.
func takeOldest(t *testing.T, stream jetstream.Stream) (harness.Message, bool) {
	t.Helper()
	info, err := stream.Info(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if info.State.Msgs == 0 {
		return harness.Message{}, false
	}
	m, err := stream.GetMsg(t.Context(), info.State.FirstSeq)
	if err == nil {
		err = stream.DeleteMsg(t.Context(), m.Sequence)
	}
	if err != nil {
		t.Fatal(err)
	}
	return harness.Message{Sequence: m.Sequence, ID: m.Header.Get("Nats-Msg-Id"), Position: m.Header.Get("Relay-Position")}, true
}

// All rows of one COPY or INSERT share an LSN. A relay that resumes between two such rows leaves none out.
func TestResumeBetweenRowsWithTheSameLSN(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{Stream: func(c *jetstream.StreamConfig) { c.MaxMsgs = 200; harness.Window100ms(c) }})
	watch := w.Watch()
	defer watch.Stop()
	relay := w.Start()
	harness.Leads(t, relay)
	rows := make([][]any, 500)
	for i := range rows {
		rows[i] = []any{fixture.EventID(i + 1), "order.created", []byte(`{"n": 1}`)}
	}
	copied, err := w.Conn.CopyFrom(t.Context(), pgx.Identifier{"outbox"}, []string{"id", "topic", "payload"}, pgx.CopyFromRows(rows))
	if err != nil || copied != 500 {
		t.Fatal(copied, err)
	}
	commit := walLSN(w)
	fixture.InsertAtOnce(w, 501, 600)
	watch.Limit(commit)
	w.WaitCount(200)
	relay.WaitLog("maximum messages exceeded")
	relay.Crash()
	oneHolder(t, watch)

	raise := func(most int64) {
		config := w.Stream().CachedInfo().Config
		config.MaxMsgs = most
		if _, err := w.JS.UpdateStream(t.Context(), config); err != nil {
			t.Fatal(err)
		}
	}
	raise(550) // in the middle of the second statement
	watch.Limit(0)
	relay = w.Start()
	w.WaitCount(550)
	relay.WaitLog("maximum messages exceeded")
	relay.Crash()
	raise(-1)
	relay = w.Start()
	w.ExpectIDs(fixture.EventIDs(1, 600))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
	if n := w.Count(); n != 600 {
		t.Errorf("%d messages", n)
	}
}

// Several writers commit at once. The stream has their events in commit order, not in the order of the ids, and the
// events of one transaction stay together.
func TestConcurrentWritersKeepCommitOrder(t *testing.T) {
	t.Parallel()
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	truth := newTruth(w)
	watch := w.Watch()
	defer watch.Stop()
	relay := w.Start()
	w.Exec(`CREATE SEQUENCE numbers`)
	var writers sync.WaitGroup
	for range 8 {
		conn := harness.Connect(t, w)
		writers.Go(func() {
			for range 60 {
				if err := writeSlowly(t.Context(), conn, 1+sandbox.Random(t).IntN(8)); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	writers.Wait()
	want := truth.ids(t)
	if slices.IsSorted(want) {
		t.Error("the transactions did not overlap: the test shows nothing")
	}
	w.ExpectIDs(want)
	var done []pglogrepl.LSN
	index := uint32(0)
	for _, m := range w.Messages() {
		_, position, err := outbox.ParsePosition(m.Position)
		if err != nil {
			t.Fatal(err)
		}
		if len(done) == 0 || done[len(done)-1] != position.CommitLSN {
			if slices.Contains(done, position.CommitLSN) {
				t.Fatalf("the transaction at %s is not in one piece", position.CommitLSN)
			}
			done, index = append(done, position.CommitLSN), 0
		}
		index++
		if position.Index != index && position.Index != index-1 {
			t.Fatalf("event %d of its transaction is at position %s", index, position)
		}
	}
	if len(done) != 8*60 {
		t.Errorf("%d transactions in the stream, want %d", len(done), 8*60)
	}
	w.WaitConfirmed()
	harness.Stopped(t, relay)
	oneHolder(t, watch)
}

// writeSlowly commits a transaction of some events whose ids were taken before others committed.
func writeSlowly(ctx context.Context, conn *pgx.Conn, events int) error {
	tx, err := conn.Begin(ctx)
	if err != nil {
		return err
	}
	for range events {
		_, err = tx.Exec(ctx, `INSERT INTO outbox (id, topic, payload) SELECT `+fixture.IDSQL+`, 'order.created', '{}' FROM (SELECT nextval('numbers') AS i) n`)
		if err == nil {
			_, err = tx.Exec(ctx, `SELECT pg_sleep(random() * 0.004)`)
		}
		if err != nil {
			return errors.Join(err, tx.Rollback(ctx))
		}
	}
	return tx.Commit(ctx)
}
