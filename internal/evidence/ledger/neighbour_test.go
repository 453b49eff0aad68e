package ledger

import (
	"context"
	"errors"
	"math"
	"reflect"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/stream"
)

// receiptsAt returns a publisher's chunk. The key and the created_at of each receipt are its sequence.
func receiptsAt(of StreamID, sequences ...uint64) Chunk {
	c := Chunk{Stream: of, Acked: true}
	for _, sequence := range sequences {
		c.Add(Entry{Key: stream.Key{byte(sequence), 1}, Kind: Receipt, Sequence: sequence}, int64(sequence))
		c.Range = c.With(sequence)
	}
	return c
}

func (a *agingLedger) exec(sql string, args ...any) {
	a.t.Helper()
	_, err := a.Conn.Exec(a.t.Context(), sql, args...)
	a.must(err)
}

func (a *agingLedger) text(sql string, args ...any) (text string) {
	a.t.Helper()
	a.must(a.Conn.QueryRow(a.t.Context(), `SELECT coalesce((`+sql+`)::text, '')`, args...).Scan(&text))
	return text
}

// store writes a chunk under a given id.
func (a *agingLedger) store(slot string, id int64, c Chunk) {
	a.t.Helper()
	a.exec(`INSERT INTO relay_state.ledger VALUES ($1, $2, 1, $3, $4, $5, $6, $7, coalesce($8::bytea, ''))`,
		slot, id, c.Acked, c.Stream, c.First, c.Last, c.Baseline, c.stored())
}

// sealAs stores the segment of some chunks, however few they are.
func (a *agingLedger) sealAs(slot string, ids IDs) Segment {
	a.t.Helper()
	s := Segment{After: ids.After, Through: ids.Through}
	a.must(Ledger{Conn: a.Conn, Slot: slot}.sealSegment(a.t.Context(), &s))
	return s
}

// rowsOf returns all that is stored for a slot.
func (a *agingLedger) rowsOf(slot string) string {
	a.t.Helper()
	return a.text(`concat((SELECT array_agg(l ORDER BY id) FROM relay_state.ledger l WHERE slot = $1),
		(SELECT array_agg(s ORDER BY section) FROM relay_state.slots s WHERE slot = $1))`, slot)
}

// secondConnection returns the same ledger, as another process has it.
func (a *agingLedger) secondConnection() Ledger {
	a.t.Helper()
	conn, err := pgx.ConnectConfig(a.t.Context(), a.Conn.Config())
	a.must(err)
	a.t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return Ledger{Conn: conn, Slot: a.Slot}
}

// besideNeighbour returns a ledger with the chunks 1 to 4, of which the first two are a segment. It has receipts for
// the sequences 1, 2 and 6 of stream 1. Another slot has chunks and segments with the same ids and with higher ones,
// and so has a later release of this slot. Both account for more of the same stream.
func besideNeighbour(t *testing.T) (*agingLedger, Segment) {
	t.Helper()
	a := newAgingLedger(t)
	for id := range int64(segmentChunks + 10) {
		c := receiptsAt(1, uint64(id+1), uint64(id+2))
		c.Baseline = "public.theirs"
		a.store("neighbour", id+1, c)
	}
	a.sealAs("neighbour", IDs{0, 2})
	a.sealAs("neighbour", IDs{2, 3})
	a.must(Ledger{Conn: a.Conn, Slot: "neighbour"}.Update(t.Context(), false, func(h *Header) error {
		h.ForgottenThrough = 99
		return nil
	}))
	a.exec(`INSERT INTO relay_state.ledger SELECT 's', id, 3, acked, stream, first_seq, last_seq, baseline, entries
		FROM relay_state.ledger WHERE id > 4 OR id = -3`)
	a.store("s", 1, receiptsAt(1, 1))
	a.store("s", 2, receiptsAt(1, 2))
	a.store("s", 3, receiptsAt(1, 6))
	a.store("s", 4, receiptsAt(2, 3, 4, 5, 7, 8))
	return a, a.sealAs("s", IDs{0, 2})
}

func TestReadsTakeNothingOfANeighbour(t *testing.T) {
	t.Parallel()
	a, own := besideNeighbour(t)
	ctx := t.Context()
	read := func(ids IDs) (got []int64, err error) {
		err = a.Read(ctx, ids, nil, func(c *Chunk) error {
			got = append(got, c.ID)
			return nil
		})
		return got, err
	}
	for name, c := range map[string]struct {
		ask  func() (any, error)
		want any
	}{
		"Read":              {func() (any, error) { return read(Since(0)) }, []int64{4, 3, 2, 1}},
		"Read of some":      {func() (any, error) { return read(IDs{1, 3}) }, []int64{3, 2}},
		"Newest":            {func() (any, error) { return a.Newest(ctx) }, int64(4)},
		"Index":             {func() (any, error) { return a.Index(ctx) }, Index{own}},
		"Reread":            {func() (any, error) { return a.Reread(ctx, Segment{Through: 2}) }, own},
		"Reread of none":    {func() (any, error) { return a.Reread(ctx, Segment{Through: 3}) }, Segment{Through: 3}},
		"AccountedThrough":  {func() (any, error) { return a.AccountedThrough(ctx, Index{own}, 1) }, uint64(6)},
		"another stream":    {func() (any, error) { return a.AccountedThrough(ctx, Index{own}, 3) }, uint64(0)},
		"no hole":           {func() (any, error) { return a.HasUnaccounted(ctx, 1, 2) }, false},
		"a hole at the end": {func() (any, error) { return a.HasUnaccounted(ctx, 1, 3) }, true},
		"a hole within":     {func() (any, error) { return a.HasUnaccounted(ctx, 1, 6) }, true},
		"a hole at first":   {func() (any, error) { return a.HasUnaccounted(ctx, 2, 8) }, true},
		"nothing but holes": {func() (any, error) { return a.HasUnaccounted(ctx, 3, 1) }, true},
		"Baselines": {func() (any, error) {
			tables, _, err := a.Baselines(ctx)
			return len(tables), err
		}, 0},
		"Header": {func() (any, error) {
			h, err := a.Header(ctx, false)
			return h.ForgottenThrough, err
		}, uint64(0)},
		"Last": {func() (any, error) {
			r := Receipts{Ledger: a.Ledger, Index: Index{own}, History: StreamHistory{Stream: 1}}
			last, err := r.Last(ctx, Range{1, math.MaxInt64})
			return last.Sequence, err
		}, uint64(6)},
		"nextSegment": {func() (any, error) {
			s, _, err := a.nextSegment(ctx, 3)
			return s.IDs(), err
		}, IDs{3, 4}},
	} {
		if got, err := c.ask(); !reflect.DeepEqual(got, c.want) || err != nil {
			t.Errorf("%s: got %v and %v, want %v", name, got, err, c.want)
		}
	}
}

func TestWritesSpareANeighbour(t *testing.T) {
	t.Parallel()
	a, own := besideNeighbour(t)
	ctx := t.Context()
	a.exec(`SELECT setval(pg_get_serial_sequence('relay_state.ledger', 'id'), 1000)`)
	a.exec(`DELETE FROM relay_state.ledger WHERE version = 3`)
	theirs := a.rowsOf("neighbour")
	revised := own
	revised.Unseen = UnseenPasses
	for _, step := range []struct {
		name  string
		write func() error
	}{
		{"Revise", func() error { return a.Revise(ctx, &revised) }},
		{"Refresh", func() error { return a.Refresh(ctx, &a.view) }}, // it seals chunk 3, which another stream follows
		{"Write", func() error { return a.Write(ctx, receiptsAt(1, 9)) }},
		{"Expire", func() error {
			a.expire(0)
			return nil
		}},
	} {
		before := a.rowsOf("s")
		a.must(step.write())
		if a.rowsOf("neighbour") != theirs {
			t.Fatalf("%s has changed the neighbour's ledger", step.name)
		}
		if a.rowsOf("s") == before {
			t.Errorf("%s has not changed its own ledger", step.name)
		}
	}
}

// All slots draw their ids from one sequence, which a logical copy leaves behind.
func TestCopiedLedgerGetsIDsBeyondAllSlots(t *testing.T) {
	t.Parallel()
	a := newAgingLedger(t)
	a.store("s", 5, Chunk{})
	a.store("neighbour", 70, Chunk{})
	restore := func() {
		a.exec(`UPDATE relay_state.slots SET value = value`) // the row was then not written by Update
		a.must(a.Update(t.Context(), true, func(*Header) error { return nil }))
	}
	a.must(a.Update(t.Context(), false, func(*Header) error { return nil }))
	const next = `nextval(pg_get_serial_sequence('relay_state.ledger', 'id'))`
	for _, want := range []string{"71", "72"} { // the second copy must not set the sequence back
		restore()
		if got := a.text(next); got != want {
			t.Errorf("the next id is %s, want %s", got, want)
		}
	}
}

// A comparison notes a loss while the leader expires a segment.
func TestConcurrentUpdatesOfTheHeaderBothCount(t *testing.T) {
	t.Parallel()
	a := newAgingLedger(t)
	other, watcher := a.secondConnection(), a.secondConnection()
	done := make(chan error, 1)
	a.must(a.Update(t.Context(), false, func(h *Header) error {
		h.Forget(Span{1, 2})
		pid := other.Conn.PgConn().PID()
		go func() {
			done <- other.Update(t.Context(), false, func(h *Header) error {
				h.Unrepaired = true
				return nil
			})
		}()
		sandbox.WaitFor(t, sandbox.Patience, "the second update waits or ends", func() (waits bool, err error) {
			err = watcher.Conn.QueryRow(t.Context(), `SELECT pg_blocking_pids($1) <> '{}'`, pid).Scan(&waits)
			return waits || len(done) > 0, err
		})
		return nil
	}))
	a.must(<-done)
	if h, err := a.Header(t.Context(), true); !h.Unrepaired || !h.HasForgotten(1) || err != nil {
		t.Errorf("an update is lost: %+v, %v", h, err)
	}
}

// Two leaders overlap. The former one is late with a seal, and with the revision of a segment that has expired.
func TestLateWriterChangesNoSegment(t *testing.T) {
	t.Parallel()
	a := newAgingLedger(t)
	a.store("s", 1, receiptsAt(1, 1))
	first := a.sealAs("s", IDs{0, 1})
	needed := first.Revised(Need{seen: true, created: Span{1, 1000}}, 0)
	a.must(a.Revise(t.Context(), &needed))
	a.sealAs("s", IDs{0, 1})
	a.must(a.Refresh(t.Context(), &a.view))
	if !slices.Equal(a.view.Index, Index{needed}) {
		t.Fatalf("a second seal has left %+v, want %+v", a.view.Index, needed)
	}
	a.expire(0)
	a.must(a.Revise(t.Context(), &needed))
	if index, err := a.Index(t.Context()); len(index) > 0 || err != nil {
		t.Errorf("the expired segment is back: %v, %v", index, err)
	}
}

// A reader that takes a failure for an empty ledger would call delivered rows missing.
func TestEveryReadReportsAFailure(t *testing.T) {
	t.Parallel()
	a := newAgingLedger(t)
	ctx := t.Context()
	a.exec(`ALTER TABLE relay_state.ledger RENAME TO away`)
	second := func(_ any, err error) error { return err }
	r := Receipts{Ledger: a.Ledger}
	for name, err := range map[string]error{
		"Read":             a.Read(ctx, Since(0), nil, func(*Chunk) error { return nil }),
		"Newest":           second(a.Newest(ctx)),
		"Index":            second(a.Index(ctx)),
		"Reread":           second(a.Reread(ctx, Segment{Through: 1})),
		"AccountedThrough": second(a.AccountedThrough(ctx, nil, 1)),
		"HasUnaccounted":   second(a.HasUnaccounted(ctx, 1, 1)),
		"PlanExpiry":       second(a.PlanExpiry(ctx, nil, Segment{Through: 1}, &a.header)),
		"Last":             second(r.Last(ctx, Range{1, 1})),
		"Suffix":           second(r.Suffix(ctx, Range{1, 1}, nil)),
		"Refresh":          a.Refresh(ctx, &View{}),
		"sealSegment":      a.sealSegment(ctx, &Segment{}),
	} {
		if !errors.Is(err, state.ErrUnavailable) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
