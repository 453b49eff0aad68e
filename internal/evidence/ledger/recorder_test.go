package ledger

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/history"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// recording is a recorder whose flushes the test calls.
type recording struct {
	*Recorder
	era      history.Era
	refusal  error    // of the next opening
	openings []uint64 // the first sequence of each
}

func (a *agingLedger) recorder() *recording {
	r := &recording{}
	database := func(context.Context) (*pgx.ConnConfig, error) { return a.Conn.Config(), nil }
	r.Recorder = NewRecorder(a.Slot, database, func(_ context.Context, _ *pgx.Conn, o Opening) (history.Era, error) {
		if r.refusal == nil {
			r.openings = append(r.openings, o.First)
		}
		return r.era, r.refusal
	})
	a.t.Cleanup(func() { r.disconnect(context.Background()) })
	return r
}

// ack passes the ack of an event to the recorder.
func (r *recording) ack(of StreamID, sequence uint64, duplicate bool) {
	ev := &outbox.Event{ID: "id", CommitTime: time.Now(), Position: outbox.Position{CommitLSN: 1 << 60}}
	r.take(ev, &stream.State{Created: time.UnixMicro(int64(of))}, sequence, duplicate)
}

// A chunk's range and stream must fit all its receipts. A session's first receipts would hide that the broker has gone
// back, so the ledger is opened before them.
func TestRecorderBeginsAChunkWhereItMust(t *testing.T) {
	t.Parallel()
	a := newAgingLedger(t)
	r := a.recorder()
	r.ack(1, 1, false)
	r.ack(1, 3, false)
	r.ack(1, 2, false) // the broker has gone back
	r.ack(1, 4, true)
	r.ack(1, 5, false)
	r.ack(2, 6, false)
	r.Notify(func() {})
	r.ack(2, 7, false)
	a.must(r.flush(sandbox.Patient(t)))
	if got, want := a.chunks(), "1:1:1-3+ 2:1:2-2+ 3:1:4-4+ 4:1:5-5+ 5:2:6-6+ 6:2:7-7+"; got != want {
		t.Errorf("the ledger has %s, want %s", got, want)
	}
	if a.text(`SELECT bool_and(acked) FROM relay_state.ledger`) != "true" {
		t.Error("a chunk accounts for the sequences between its receipts")
	}
	if want := []uint64{1, 6, 7}; !slices.Equal(r.openings, want) {
		t.Errorf("the ledger was opened at %v, want %v", r.openings, want)
	}
}

func TestRecorderKeepsReceiptsThroughARefusal(t *testing.T) {
	t.Parallel()
	a := newAgingLedger(t)
	ctx := sandbox.Patient(t)
	r := a.recorder()
	r.ack(1, 1, false)
	if taken, released := r.Progress(); taken != 1 || released != 0 {
		t.Errorf("%d of %d receipts are released before a write", released, taken)
	}
	r.refusal = errors.New("refused")
	if err := r.flush(ctx); err == nil || a.chunks() != "" {
		t.Errorf("the opening was refused: the error is %v, and the ledger has %s", err, a.chunks())
	}
	r.refusal = nil
	r.ack(1, 2, false)
	a.exec(`ALTER TABLE relay_state.ledger ADD CONSTRAINT refusal CHECK (false)`)
	if err := r.flush(ctx); err == nil || r.unwritten() != 2 {
		t.Errorf("the write was refused: the error is %v, and %d receipts are left", err, r.unwritten())
	}
	a.exec(`ALTER TABLE relay_state.ledger DROP CONSTRAINT refusal`)
	a.reset()
	a.must(r.flush(ctx))
	if got, want := a.chunks(), "1000:1:1-2+"; got != want || len(r.openings) != 1 || r.Dropped() != 0 {
		t.Errorf("the ledger has %s after %d openings, want %s after one", got, len(r.openings), want)
	}
	r.ack(1, 3, false)
	if taken, released := r.Progress(); taken != 3 || released != 2 {
		t.Errorf("%d of %d receipts are released after the recovery", released, taken)
	}
}

// The audit takes a sequence without a receipt for another publisher's, unless the recorder has counted a dropped one.
func TestRecorderCountsEveryReceiptThatItDrops(t *testing.T) {
	t.Parallel()
	a := newAgingLedger(t)
	for name, c := range map[string]struct {
		drop    func(*recording)
		written int
	}{
		"it is off": {drop: func(r *recording) {
			r.Enable(false)
			r.ack(1, 1, false)
		}},
		"it is turned off before the write": {drop: func(r *recording) {
			r.ack(1, 1, false)
			r.Enable(false)
		}},
		"a failover has rolled the event back": {written: 1, drop: func(r *recording) {
			r.From("000000FF")
			r.ack(1, 1, false)
			r.From("00000001")
			r.take(&outbox.Event{}, &stream.State{Created: time.UnixMicro(1)}, 2, false)
		}},
		"the buffer is full": {written: mostBuffered, drop: func(r *recording) {
			for sequence := range uint64(mostBuffered + 1) {
				r.ack(1, sequence+1, false)
			}
		}},
	} {
		a.reset()
		r := a.recorder()
		c.drop(r)
		a.must(r.flush(sandbox.Patient(t)))
		var written int
		const sum = `SELECT coalesce(sum(length(entries) / $1), 0) FROM relay_state.ledger`
		a.must(a.Conn.QueryRow(t.Context(), sum, EntryBytes).Scan(&written))
		if written != c.written || r.Dropped() != 1 {
			t.Errorf("%s: %d receipts are written and %d dropped, want %d and 1", name, written, r.Dropped(), c.written)
		}
	}
}

// After a restore, an id is issued again. The duplicate ack names the message of the event that was rolled back.
func TestDuplicateOfAnEarlierEraIsNoReceipt(t *testing.T) {
	t.Parallel()
	a := newAgingLedger(t)
	r := a.recorder()
	r.era = history.Era{Through: 5}
	r.ack(1, 4, false)
	r.ack(1, 5, true)
	r.ack(1, 6, true)
	a.must(r.flush(sandbox.Patient(t)))
	kinds := map[uint64]Kind{}
	a.must(a.Read(t.Context(), Since(0), nil, func(c *Chunk) error {
		for e := range c.Entries() {
			kinds[e.Sequence] = e.Kind
		}
		return nil
	}))
	if kinds[4] != Receipt || kinds[5] != Reused || kinds[6] != Receipt {
		t.Errorf("the kinds by sequence are %v", kinds)
	}
	if got, want := a.chunks(), "1:1:4-4+ 2:1:0-0+ 3:1:6-6+"; got != want {
		t.Errorf("the ledger has %s, want %s", got, want)
	}
}
