package ledger

import (
	"context"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/stream"
)

// agingLedger is a ledger on a server, with a publisher that stores one sequence after the other.
type agingLedger struct {
	Ledger
	t      *testing.T
	view   View
	header Header
	last   uint64
}

func newAgingLedger(t *testing.T) *agingLedger {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), sandbox.Database(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	a := &agingLedger{Ledger: Ledger{Conn: conn, Slot: "s"}, t: t}
	a.must(state.Ensure(t.Context(), conn, "p"))
	a.header.Observe(Observation{State: stream.State{Created: time.UnixMicro(1)}})
	return a
}

func (a *agingLedger) must(err error) {
	a.t.Helper()
	if err != nil {
		a.t.Fatal(err)
	}
}

// deliver writes a segment's worth of receipts in two chunks, and seals them.
func (a *agingLedger) deliver() {
	a.t.Helper()
	for range 2 {
		c := Chunk{Stream: 1, Acked: true}
		for range segmentEntries / 2 {
			a.last++
			c.Add(Entry{Kind: Receipt, Sequence: a.last}, int64(a.last))
			c.Range = c.With(a.last)
		}
		a.must(a.Write(a.t.Context(), c))
	}
	a.must(a.Refresh(a.t.Context(), &a.view))
}

func (a *agingLedger) expire(at int) {
	a.t.Helper()
	s := a.view.Index[at]
	plan, err := a.PlanExpiry(a.t.Context(), a.view.Index, s, &a.header)
	a.must(err)
	a.must(a.Update(a.t.Context(), false, func(*Header) error { return a.Expire(a.t.Context(), &plan, &a.header) }))
	a.view.Remove(s)
}

// covered returns the sequences that the ledger's chunks account for, and how many of the chunks are placeholders.
func (a *agingLedger) covered() (all Ranges, placeholders int) {
	a.t.Helper()
	rows, _ := a.Conn.Query(a.t.Context(), `SELECT first_seq, last_seq, entries = '' FROM relay_state.ledger WHERE version = 1`)
	var r Range
	var bare bool
	_, err := pgx.ForEachRow(rows, []any{&r.First, &r.Last, &bare}, func() error {
		if all.Add(r); bare {
			placeholders++
		}
		return nil
	})
	a.must(err)
	return all, placeholders
}

// A period of retention has three segments. They expire in any order, and one stays for good, as that of a parked row does.
func TestExpiryOpensNoHole(t *testing.T) {
	t.Parallel()
	const perPeriod, staying = 3, 1
	a, random := newAgingLedger(t), rand.New(rand.NewPCG(1, 0))
	for period := range sandbox.Scale(20, 400) {
		for range perPeriod {
			a.deliver()
		}
		for len(a.view.Index) > staying+perPeriod {
			a.expire(staying + random.IntN(len(a.view.Index)-staying-perPeriod))
		}
		covered, placeholders := a.covered()
		if !slices.Equal(covered, Ranges{{1, a.last}}) || placeholders > 1 {
			t.Fatalf("period %d: the ledger covers %v of %d sequences, with %d placeholders",
				period, covered, a.last, placeholders)
		}
	}
}

// The sequences between two receipts may be those of rows whose receipts were dropped.
func TestExpiryClosesNoHole(t *testing.T) {
	t.Parallel()
	a := newAgingLedger(t)
	a.deliver()
	a.last += 5
	a.deliver()
	a.deliver()
	want, _ := a.covered()
	a.expire(0)
	a.expire(0)
	if covered, _ := a.covered(); !slices.Equal(covered, want) || len(want) != 2 {
		t.Errorf("the ledger covers %v, and did cover %v", covered, want)
	}
	if has, err := a.HasUnaccounted(t.Context(), 1, a.header.ForgottenThrough); !has || err != nil {
		t.Errorf("the hole is not found: %v", err)
	}
	if has, err := a.HasUnaccounted(t.Context(), 1, want[0].Last); has || err != nil {
		t.Errorf("a hole is found up to %d: %v", want[0].Last, err)
	}
}

func TestViewFollowsOtherProcesses(t *testing.T) {
	t.Parallel()
	a := newAgingLedger(t)
	var view View
	expect := func(what string) {
		t.Helper()
		a.must(a.Refresh(t.Context(), &view))
		stored, err := a.Index(t.Context())
		if a.must(err); !slices.Equal(view.Index, stored) {
			t.Fatalf("after %s the view has %d segments, and the table %d", what, len(view.Index), len(stored))
		}
	}
	a.deliver()
	expect("the first segment")
	a.deliver()
	a.deliver()
	expect("two more")
	_, err := a.Conn.Exec(t.Context(), `TRUNCATE relay_state.ledger RESTART IDENTITY`)
	a.must(err)
	for range 3 {
		a.deliver()
	}
	expect("an erasure, and as many new segments")
	_, err = a.Conn.Exec(t.Context(), `DELETE FROM relay_state.ledger`)
	a.must(err)
	expect("an erasure")

	// A row needs the segment after all, and another leader has noted that.
	a.deliver()
	expect("a new start")
	revised := view.Index[0].Revised(Need{seen: true, created: Span{1, 1 << 40}}, 0)
	a.must(a.Revise(t.Context(), &revised))
	if stored, err := a.Reread(t.Context(), view.Index[0]); stored != revised || err != nil {
		t.Errorf("got %+v, want %+v: %v", stored, revised, err)
	}
}

func TestForgottenSpansOutlastTheirLimit(t *testing.T) {
	var h Header
	for at := int64(1); at < 10*mostForgotten; at += 2 {
		h.Forget(Span{at, at})
	}
	for at := int64(1); at < 10*mostForgotten; at += 2 {
		if !h.HasForgotten(at) || len(h.Forgotten) > mostForgotten {
			t.Fatalf("%d is not among the %d spans", at, len(h.Forgotten))
		}
	}
}

// A recreated stream issues the sequences again, and none of its receipts has expired.
func TestForgottenSequencesBelongToTheirStream(t *testing.T) {
	first, second := Observation{State: stream.State{Created: time.Unix(1, 0)}}, Observation{State: stream.State{Created: time.Unix(2, 0)}}
	var h Header
	h.Observe(first)
	h.ForgottenThrough = 7
	for i, step := range []struct {
		Observation
		want uint64
	}{{first, 7}, {second, 0}, {second, 0}, {first, 7}} {
		if h.Observe(step.Observation); h.ForgottenThrough != step.want {
			t.Errorf("observation %d: forgotten through %d, want %d", i, h.ForgottenThrough, step.want)
		}
	}
}
