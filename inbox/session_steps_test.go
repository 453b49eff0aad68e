package inbox

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/outbox"
)

// These tests take the steps of a session one by one.

// scriptedMessages returns each of its items, which are messages and errors, and is closed after that.
type scriptedMessages struct {
	jetstream.MessagesContext
	items []any
}

func (s *scriptedMessages) Next(...jetstream.NextOpt) (jetstream.Msg, error) {
	if len(s.items) == 0 {
		return nil, jetstream.ErrMsgIteratorClosed
	}
	item := s.items[0]
	s.items = s.items[1:]
	msg, _ := item.(jetstream.Msg)
	err, _ := item.(error)
	return msg, err
}

// sentWith returns the first delivery of a message, whose number is also its stream sequence.
func sentWith(number uint64, header, value string) *sentMsg {
	sequence := jetstream.SequencePair{Consumer: number, Stream: number}
	meta := jetstream.MsgMetadata{NumDelivered: 1, Sequence: sequence}
	return &sentMsg{header: nats.Header{header: {value}}, meta: meta}
}

func readingSession(cfg Config) *session {
	cfg.Log = (&logBuffer{}).logger()
	r := sessionWithoutServers(cfg.withDefaults())
	r.pinned = true
	r.info.Config.MaxAckPending = 100
	r.consumer = answering{info: func() (*jetstream.ConsumerInfo, error) { return r.info, nil }}
	return r
}

// Each gap in the numbers of the deliveries pauses the lanes, and all deliveries before the session are one (I18).
// An error of a server that may come back does not end the reading.
func TestWhichDeliveriesPauseTheLanes(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		numbers []uint64 // 0: an error
		before  uint64   // the last delivery before the session
		want    int
	}{
		"from the first":       {numbers: []uint64{1, 2, 3}},
		"one before":           {numbers: []uint64{2, 3}, before: 1, want: 1},
		"one missed":           {numbers: []uint64{1, 3, 4}, want: 1},
		"two gaps":             {numbers: []uint64{1, 3, 4, 6}, want: 2},
		"after an error":       {numbers: []uint64{1, 0, 0, 3}, want: 1},
		"the numbers go back":  {numbers: []uint64{7, 1, 2, 4}, before: 6, want: 2},
		"no gap with an error": {numbers: []uint64{1, 0, 2}},
	} {
		for _, deliveries := range []uint64{1, 2} {
			synctest.Test(t, func(t *testing.T) {
				r := readingSession(Config{})
				defer r.repeats.flush()
				messages := &scriptedMessages{}
				events := 0
				for _, number := range c.numbers {
					if number == 0 {
						messages.items = append(messages.items, jetstream.ErrNoHeartbeat)
						continue
					}
					msg := sentWith(number, "Nats-Pin-Id", "own")
					msg.meta.NumDelivered = deliveries
					messages.items = append(messages.items, msg)
					events++
				}
				err := r.read(t.Context(), messages, position{number: c.before}, false)
				got, here := r.lanes.countPauses(), r.lanes.len()
				if got != c.want || here != events || len(r.missed) != min(got, 1) {
					t.Errorf("%s, delivery %d: %d pauses and %d events: %v", name, deliveries, got, here, err)
				}
			})
		}
	}
}

// A message that ends the session goes back at once, and nothing after it gets into the lanes.
func TestRefusedDeliveryIsGivenBack(t *testing.T) {
	t.Parallel()
	for want, refused := range map[error]*sentMsg{
		errReplaced: sentWith(2, "Nats-Pin-Id", "second"),
		ErrConsumer: sentWith(2, nats.MsgSize, "7"),
	} {
		r := readingSession(Config{})
		pin := ""
		if refused.header.Get(nats.MsgSize) == "" {
			pin = "first"
		}
		items := []any{sentWith(1, "Nats-Pin-Id", pin), refused, sentWith(3, "Nats-Pin-Id", pin)}
		err := r.read(t.Context(), &scriptedMessages{items: items}, position{}, false)
		if !errors.Is(err, want) || refused.answer != "nak" || r.lanes.len() != 1 {
			t.Errorf("%v: read returns %v after %q, and %d events wait", want, err, refused.answer, r.lanes.len())
		}
	}
}

// Events share a lane only if they have the same aggregate, and the name of no aggregate is that of a lone message.
func TestLaneOfADelivery(t *testing.T) {
	t.Parallel()
	r := readingSession(Config{})
	for i, aggregate := range []string{"", "", "1", "m1", "a", "a", "A"} {
		d, err := receive(sentWith(uint64(i+1), outbox.HeaderAggregateID, aggregate))
		if err != nil {
			t.Fatal(err)
		}
		r.lanes.put(d)
	}
	if here := r.lanes.census(); len(here.lanes) != 6 || here.front.AggregateID != "a" {
		t.Errorf("the lanes are %q", here.lanes)
	}
}

// Each earlier delivery counts as an attempt, but the event keeps two (I20).
func TestAttemptsOfARedeliveredEvent(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		attempts   int
		deliveries uint64
		want       int
	}{{5, 1, 0}, {5, 3, 2}, {5, 99, 3}, {2, 99, 0}, {1, 99, 0}} {
		msg := sentWith(1, outbox.HeaderMsgID, "e0")
		msg.meta.NumDelivered = c.deliveries
		d, err := readingSession(Config{Attempts: c.attempts}).accept(msg, false)
		if err != nil || d.attempts != c.want {
			t.Errorf("%+v: the delivery is %+v: %v", c, d, err)
		}
	}
}

// A lost connection is excused only if another replica is known to have the pin. Otherwise an event that ends its own
// session would never run out of attempts.
func TestWhenASessionCountsAsReplaced(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		answer     *jetstream.ConsumerInfo
		unanswered error
		want       bool
	}{
		"own pin":   {answer: pinnedTo("own")},
		"other pin": {answer: pinnedTo("other"), want: true},
		"no pin":    {answer: &jetstream.ConsumerInfo{}, want: true},
		"no answer": {unanswered: context.DeadlineExceeded},
	} {
		r := sessionWithoutServers(Config{})
		givePin(r)
		r.consumer = answering{info: func() (*jetstream.ConsumerInfo, error) { return c.answer, c.unanswered }}
		if got := r.replaced(t.Context()); got != c.want {
			t.Errorf("%s: replaced is %t", name, got)
		}
	}
}

// A waiting event is extended before each deadline, also after JetStream has once not answered, until the pin is lost.
func TestExtensionsGoOnUntilThePinIsLost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := sessionWithoutServers(Config{})
		givePin(r)
		began := time.Now()
		r.consumer = answering{info: func() (*jetstream.ConsumerInfo, error) {
			switch since := time.Since(began); {
			case since <= time.Minute:
				return nil, context.DeadlineExceeded
			case since < time.Hour:
				return pinnedTo("own"), nil
			}
			return pinnedTo("other"), nil
		}}
		inWork, idle := &countsExtensions{}, &countsExtensions{}
		r.lanes.put(&delivery{msg: inWork, lane: "a", extended: began})
		r.lanes.put(&delivery{msg: idle, lane: "b", extended: began})
		r.lanes.take(1)
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Hour)
		defer cancel()
		err := r.extendAcks(ctx, time.Minute)
		if !errors.Is(err, errReplaced) || min(inWork.extensions, idle.extensions) < 55 {
			t.Errorf("%d and %d extensions in an hour, and then %v", inWork.extensions, idle.extensions, err)
		}
	})
}

// The wait for missing events begins anew with each one that arrives, and not with a count that goes up and down.
func TestWaitLastsWhileEventsArrive(t *testing.T) {
	t.Parallel()
	const patience = time.Minute
	for name, c := range map[string]struct {
		missing func(halves int) int // after so many halves of the patience
		want    time.Duration
	}{
		"one after the other": {func(halves int) int { return 10 - halves }, 5 * patience},
		"the last one never":  {func(halves int) int { return max(1, 10-halves) }, 11 * patience / 2},
		"up and down":         {func(halves int) int { return 2 - (halves+1)%2 }, patience},
		"fewer than none":     {func(int) int { return -1 }, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := sessionWithoutServers(Config{})
			givePin(r)
			began := time.Now()
			r.consumer = answering{info: func() (*jetstream.ConsumerInfo, error) {
				info := pinnedTo("own")
				info.NumAckPending = c.missing(int(2 * time.Since(began) / patience))
				return info, nil
			}}
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			r.awaitUnacked(ctx, patience)
			if waited := time.Since(began); (waited - c.want).Abs() > patience/10 {
				t.Errorf("%s: waited %s, want %s", name, waited, c.want)
			}
		})
	}
}

// JetStream wants four acks, for messages 2 to 5. Of these the lanes have one in work, one that is recorded, and one
// that waits. They also have a message on either side of that range, which must hide no missing one (I18).
func TestCountOfATakeover(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	for _, extended := range []bool{true, false} {
		if !extended {
			m.oldTables()
		}
		db := &refusingDB{m.pool, "x"}
		r := m.session(Config{DB: db})
		r.extended = extended
		events := m.events(6, 6)
		answers := answerable(events)
		r.consumer = answering{info: func() (*jetstream.ConsumerInfo, error) {
			info := &jetstream.ConsumerInfo{NumAckPending: 4}
			info.AckFloor.Stream = 1
			info.Delivered.Stream = 5
			if answers() != "- - - - - -" {
				info.NumAckPending--
			}
			return info, nil
		}}
		r.lanes.put(events[1], events[0], events[2], events[4], events[5])
		r.lanes.take(1)
		r.lanes.pause()
		m.exec(claim, m.name, "e1")
		m.exec(claim, m.name, "e2")
		if missing, _, err := countMissing(t.Context(), r.lanes, r); err == nil {
			t.Errorf("without the database, %d events are missing", missing)
		}
		missing, _, err := countMissing(t.Context(), r.lanes, r)
		if err != nil || missing != 2 || answers() != "- - ack - - -" || r.lanes.len() != 4 {
			t.Errorf("%d events are missing and %d are here, after %q: %v", missing, r.lanes.len(), answers(), err)
		}
	}
}

// The database refuses a question about an id that its encoding lacks. The records on both sides of it still count.
func TestRecordsBesideAnIDThatTheEncodingLacks(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.useEncoding("LATIN1")
	m.exec(DDL())
	m.exec(fmt.Sprintf(claimsInsert, ""), m.name, idsOf(m.events(5, 1)))
	r := m.session(Config{})
	for i := range 5 {
		events := m.events(5, 1)
		events[i].ID = "€"
		recorded, err := r.recorded(t.Context(), events)
		if _, found := recorded[events[i]]; err != nil || found || len(recorded) != 4 {
			t.Errorf("with that id at %d, the records are %v: %v", i, recorded, err)
		}
	}
}

// A jump in the stream sequences is a sign of expired messages only if this process has seen each delivery before it.
func TestPositionFindsJumps(t *testing.T) {
	t.Parallel()
	at := position{number: 1, sequence: 10, known: true}
	for _, c := range []struct {
		number, sequence, deliveries uint64
		want                         string
	}{
		{2, 11, 1, ""},
		{3, 13, 1, "{12 12}"},
		{4, 5, 2, ""},
		{5, 16, 1, "{14 15}"},
		{7, 6, 2, ""},
		{8, 20, 1, ""},
		{9, 22, 1, "{21 21}"},
	} {
		got := ""
		d := &delivery{number: c.number, deliveries: c.deliveries, Message: Message{StreamSequence: c.sequence}}
		if skipped, jumped := at.advance(d); jumped {
			got = fmt.Sprint(skipped)
		}
		if got != c.want {
			t.Errorf("delivery %d skips %q, want %q", c.number, got, c.want)
		}
	}
}

// JetStream redelivers a missed event only after its ack deadline, which its last process may just have extended. So
// the lanes stay paused for well over AckWait, but not for ever.
func TestPauseOutlastsTheAckWait(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := readingSession(Config{})
		givePin(r)
		r.info = pinnedTo("own")
		r.info.NumAckPending = 1
		r.missedDelivery()
		stop := inBackground(t, func(ctx context.Context) { r.resumeWhenComplete(ctx, time.Minute) })
		defer stop()
		for _, want := range []int{1, 0} {
			wait(nil, 90*time.Second)
			if got := r.lanes.countPauses(); got != want {
				t.Errorf("%d pauses are left, want %d", got, want)
			}
		}
	})
}

// The replica with the pin ends each transaction of its predecessors on this consumer, and no other.
func TestWhoseTransactionsATakeoverEnds(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	const scope, identity, own, other = 1, 2, 3, 4
	ofRelease040 := func(table string) pgx.Tx {
		tx := m.openTransaction(`SELECT pg_advisory_xact_lock_shared($1::int, $2::int)`, scope, other)
		m.execIn(tx, `TABLE `+table)
		return tx
	}
	transactions := map[bool]map[string]pgx.Tx{
		true: {
			"a predecessor":     m.openTransaction(markTransaction, scope, identity, other),
			"0.4.0 in a claim":  ofRelease040(Table),
			"0.4.0 in its hold": ofRelease040(HeldTable),
		},
		false: {
			"this replica":          m.openTransaction(markTransaction, scope, identity, own),
			"another partition":     m.openTransaction(markTransaction, scope+10, identity, other),
			"another account":       m.openTransaction(markTransaction, scope, identity+10, other),
			"0.4.0 on other tables": ofRelease040("effects"),
		},
	}
	m.session(Config{}).evict(t.Context(), evictOthers, scope, own, identity)
	for wantEnded, all := range transactions {
		for whose, tx := range all {
			if _, err := tx.Exec(t.Context(), `SELECT`); (err != nil) != wantEnded {
				t.Errorf("the transaction of %s returns %v", whose, err)
			}
		}
	}
}
