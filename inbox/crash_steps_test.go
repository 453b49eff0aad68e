package inbox

import (
	"context"
	"errors"
	"fmt"
	"math"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/consumer/inboxrow"
)

// crashCounts returns the event id of each row of inbox_dead, with its count.
const crashCounts = `SELECT coalesce(string_agg(event_id || ':' || attempts, ' ' ORDER BY event_id), '')
	FROM inbox_dead WHERE consumer = $1`

// A batch has e0 and e2 of one aggregate, and e1 and e3 of another. If a crash leaves no note, or does not raise its
// count, the event ends one process after the other. A note that outlives its attempt counts a crash that never was.
func TestNotesDuringAnAttempt(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	const suspect = suspicious
	for name, c := range map[string]struct {
		deliveries []uint64
		ends       int // of e0
		processed  string
		want       string
	}{
		"no suspect":            {deliveries: []uint64{suspect - 1, 1}},
		"all suspects":          {deliveries: []uint64{suspect, suspect, suspect, suspect}, want: "e0:1 e1:1"},
		"only the second lane":  {deliveries: []uint64{1, suspect, 1, 1}, want: "e1:1"},
		"behind a new event":    {deliveries: []uint64{1, 1, suspect, 1}},
		"behind a duplicate":    {deliveries: []uint64{suspect, 1, suspect, 1}, processed: "e0", want: "e2:1"},
		"after earlier crashes": {deliveries: []uint64{suspect}, ends: deadly - 1, want: fmt.Sprint("e0:", deadly)},
	} {
		for _, result := range []error{nil, errors.New("out of stock")} {
			m.startOver()
			m.exec(claim, m.name, c.processed)
			batch := m.events(len(c.deliveries), 2)
			for i, d := range batch {
				d.deliveries = c.deliveries[i]
			}
			batch[0].ends = c.ends
			notes := "the handler is not called"
			r := m.heldServer(Config{Handle: func(ctx context.Context, _ pgx.Tx, _ Message) error {
				return errors.Join(m.pool.QueryRow(ctx, crashCounts, m.name).Scan(&notes), result)
			}})
			err := r.process(t.Context(), batch)
			if left := m.idsIn(DeadTable); !errors.Is(err, result) || notes != c.want || left != "" {
				t.Errorf("%s: the batch returns %v; the notes were %q, and %q are left", name, err, notes, left)
			}
		}
	}
}

// The note of a process that has ended counts for its event, and once for the suspects that were in its batch. It
// counts for no other aggregate, not after the event's effect, and not a second time (I19).
func TestWhatAnAbandonedNoteCounts(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	for name, c := range map[string]struct {
		prepare func(front *delivery)
		want    string // the ends of e0 to e6; the even ones are of the note's aggregate
	}{
		"note":           {func(*delivery) {}, "[2 0 1 0 0 0 0]"},
		"asked for":      {func(*delivery) { m.must(AskRetry(t.Context(), m.pool, m.name, "e0")) }, "[2 0 1 0 0 0 0]"},
		"processed":      {func(*delivery) { m.exec(claim, m.name, "e0") }, "[0 0 0 0 0 0 0]"},
		"known":          {func(front *delivery) { front.ends = 2 }, "[2 0 0 0 0 0 0]"},
		"this process's": {func(front *delivery) { front.noteRead = true }, "[0 0 0 0 0 0 0]"},
	} {
		m.startOver()
		r := m.heldServer(Config{Batch: 3})
		events := m.events(7, 2)
		for _, d := range events {
			d.deliveries = suspicious
		}
		events[4].deliveries = 1
		r.lanes.put(events...)
		m.exec(deadInsert, deadRow(m.name, events[0], "e0", inboxrow.NoteMark, 2)...)
		c.prepare(events[0])
		batch := []*delivery{events[1], events[0]}
		err := (&crashNotes{workers: r.workers, batch: batch}).lookAndWrite(t.Context(), true)
		var ends []int
		for _, d := range events {
			ends = append(ends, d.ends)
		}
		if fmt.Sprint(ends) != c.want || errors.Is(err, errCrashed) != (events[2].ends > 0) || !events[1].noteRead {
			t.Errorf("%s: the look returns %v, and the ends are %v", name, err, ends)
		}
	}
}

// An event that was in work at a crash is handled alone, wherever it is in its batch, and not at all after too many.
func TestCrashedEventGetsNoBatch(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	r := m.heldServer(Config{})
	batch := m.events(2, 2)
	batch[1].deliveries = suspicious
	batch[1].ends = deadly
	if err := r.process(t.Context(), batch); !errors.Is(err, errCrashed) {
		t.Errorf("the batch returns %v", err)
	}
	if err := r.process(t.Context(), batch[1:]); !errors.Is(err, ErrPermanent) {
		t.Errorf("the event alone returns %v", err)
	}
	m.expectRows("effects", 0)
}

// The commit of a note waits for nothing. That must not hold for the commit of an effect, which is acked, and neither
// that setting nor the limit of Timeout may stay in the session.
func TestSettingsOfANoteEndWithItsTransaction(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	pool := m.poolOf(m.url + "&pool_max_conns=1&synchronous_commit=remote_apply&idle_in_transaction_session_timeout=0")
	const setting = `SELECT current_setting($1)`
	var during, after, idleLimit string
	for _, result := range []error{ErrPermanent, nil} {
		r := m.heldServer(Config{DB: pool, Timeout: math.MaxInt64})
		r.Handle = func(ctx context.Context, tx pgx.Tx, _ Message) error {
			return errors.Join(tx.QueryRow(ctx, setting, "synchronous_commit").Scan(&during), result)
		}
		d := m.event(0, 1)
		d.deliveries = suspicious
		err := r.process(t.Context(), []*delivery{d})
		m.must(pool.QueryRow(t.Context(), setting, "synchronous_commit").Scan(&after))
		m.must(pool.QueryRow(t.Context(), setting, "idle_in_transaction_session_timeout").Scan(&idleLimit))
		if !errors.Is(err, result) || during != "remote_apply" || after != during || idleLimit != "0" {
			t.Errorf("synchronous_commit is %s, then %s; the idle limit is %s: %v", during, after, idleLimit, err)
		}
	}
}
