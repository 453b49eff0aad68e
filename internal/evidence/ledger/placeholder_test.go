package ledger

import (
	"fmt"
	"math"
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

// chunks lists the chunks of the ledger as id:stream:first-last, with + if one has entries, and with its baseline.
func (a *agingLedger) chunks() string {
	a.t.Helper()
	return a.text(`SELECT string_agg(format('%s:%s:%s-%s%s%s', id, stream, first_seq, last_seq,
		CASE WHEN entries <> '' THEN '+' END, baseline), ' ' ORDER BY id) FROM relay_state.ledger WHERE version = 1`)
}

// reset empties the ledger. The next chunk that is appended gets the id 1000.
func (a *agingLedger) reset() {
	a.t.Helper()
	a.exec(`DELETE FROM relay_state.ledger; SELECT setval(pg_get_serial_sequence('relay_state.ledger', 'id'), 999)`)
}

// The segment of the chunks 11 to 20 expires. Its neighbours have the chunks up to 5, and from 26 to 30. The
// placeholders must account for what the deleted chunks did, and for no more (I11).
func TestExpiryDeletesOnlyItsOwnEntries(t *testing.T) {
	t.Parallel()
	type chunks = map[int64]Chunk
	accounts := func(of StreamID, first, last uint64) Chunk { return Chunk{Stream: of, Range: Range{first, last}} }
	baseline := receiptsAt(0, 1)
	baseline.Range = Range{}
	baseline.Baseline = "t"
	a := newAgingLedger(t)
	for name, c := range map[string]struct {
		sealed chunks
		late   chunks // are committed between the plan and the deletion
		loss   Loss
		want   string
	}{
		"its first and last chunk": {sealed: chunks{11: receiptsAt(1, 1), 20: receiptsAt(1, 2)}, want: "20:1:1-2"},
		"the neighbouring segments": {
			sealed: chunks{
				4: receiptsAt(1, 1), 5: accounts(1, 2, 2), 11: receiptsAt(1, 3), 26: accounts(1, 4, 4),
				31: accounts(1, 5, 5),
			},
			want: "4:1:1-1+ 5:1:2-2 11:1:3-3 26:1:4-4 31:1:5-5",
		},
		"placeholders on both sides": {
			sealed: chunks{6: accounts(1, 1, 1), 11: receiptsAt(1, 2), 25: accounts(1, 3, 3)}, want: "25:1:1-3",
		},
		"receipts that no segment has": {
			sealed: chunks{10: receiptsAt(1, 1), 11: receiptsAt(1, 2), 21: receiptsAt(1, 3)},
			want:   "10:1:1-1+ 11:1:2-2 21:1:3-3+",
		},
		"a placeholder of another stream": {
			sealed: chunks{6: accounts(2, 1, 9), 11: receiptsAt(1, 2)}, want: "6:2:1-9 11:1:2-2",
		},
		"a late chunk of another stream": {
			sealed: chunks{11: accounts(2, 1, 9), 12: receiptsAt(1, 2)}, want: "12:1:2-2",
		},
		"a chunk that commits after the plan": {
			sealed: chunks{11: receiptsAt(1, 1), 13: receiptsAt(1, 3)}, late: chunks{12: receiptsAt(1, 2)},
			want: "11:1:1-1 12:1:2-2+ 13:1:3-3",
		},
		"a hole within a chunk": {
			sealed: chunks{11: receiptsAt(1, 1, 3), 12: receiptsAt(1, 4)}, want: "11:1:1-1 12:1:3-4",
		},
		"more ranges than ids": {sealed: chunks{11: receiptsAt(1, 1, 3, 4, 6)}, want: "11:1:3-4"},
		"the mark of a baseline": {
			sealed: chunks{11: {Baseline: "t"}, 12: receiptsAt(1, 1)}, want: "11:0:0-0t 12:1:1-1",
		},
		"a baseline's entries": {sealed: chunks{11: baseline, 12: receiptsAt(1, 1)}, want: "12:1:1-1 1000:0:0-0t"},
		"receipts of sequences that were issued again": {
			sealed: chunks{11: receiptsAt(1, 1, 2, 3), 12: accounts(1, 4, 5), 13: receiptsAt(1, 7)},
			loss:   Loss{Range: Range{3, math.MaxInt64}, Chunk: 12, Rewound: true}, want: "12:1:1-2 13:1:7-7",
		},
	} {
		a.reset()
		for id, chunk := range c.sealed {
			a.store("s", id, chunk)
		}
		index := Index{a.sealAs("s", IDs{0, 5}), a.sealAs("s", IDs{10, 20}), a.sealAs("s", IDs{25, 30})}
		h := Header{Streams: []StreamHistory{{Stream: 1, Losses: []Loss{c.loss}}}}
		plan, err := a.PlanExpiry(t.Context(), index, index[1], &h)
		a.must(err)
		for id, chunk := range c.late {
			a.store("s", id, chunk)
		}
		a.must(a.Update(t.Context(), false, func(*Header) error { return a.Expire(t.Context(), &plan, &h) }))
		if got := a.chunks(); got != c.want {
			t.Errorf("%s: the ledger has %s, want %s", name, got, c.want)
		}
		if got := a.text(`SELECT array_agg(id ORDER BY id) FROM relay_state.ledger WHERE id < 0`); got != "{-30,-5}" {
			t.Errorf("%s: the segments are %s", name, got)
		}
	}
}

// The tail follows the only segment.
func TestExpiryOfTheLastSegmentLeavesTheTail(t *testing.T) {
	t.Parallel()
	a := newAgingLedger(t)
	a.store("s", 1, receiptsAt(1, 1))
	a.store("s", 2, Chunk{Stream: 1, Range: Range{2, 2}})
	a.view.Index = Index{a.sealAs("s", IDs{0, 1})}
	a.expire(0)
	if got, want := a.chunks(), "1:1:1-1 2:1:2-2"; got != want {
		t.Errorf("the ledger has %s, want %s", got, want)
	}
}

// There is one range more than there may be placeholders. None of them may bridge a hole.
func TestExpiryBeyondThePlaceholdersClosesNoHole(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	a := newAgingLedger(t)
	var all []Chunk
	for i := range uint64(mostPlaceholders) {
		all = append(all, receiptsAt(1, 3*i+1, 3*i+2))
	}
	a.must(a.Write(t.Context(), append(all, receiptsAt(1, 3*mostPlaceholders+1))...))
	a.view.Index = Index{a.sealAs("s", IDs{0, mostPlaceholders + 1})}
	a.expire(0)
	got := a.text(`SELECT count(*) || ' ' || bool_and(first_seq % 3 = 1 AND last_seq = first_seq + 1) FROM relay_state.ledger`)
	if want := fmt.Sprint(mostPlaceholders, true); got != want {
		t.Errorf("the count of placeholders, and whether each is a chunk's range: %s, want %s", got, want)
	}
}

// Deletion, placeholders and header are one transaction.
func TestRefusedWriteUndoesAnExpiry(t *testing.T) {
	t.Parallel()
	a := newAgingLedger(t)
	a.store("s", 1, receiptsAt(1, 1))
	s := a.sealAs("s", IDs{0, 1})
	a.exec(`CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'refused'; END $$`)
	before := a.rowsOf("s")
	for _, c := range []struct{ statement, table string }{
		{"DELETE", "ledger"}, {"INSERT", "ledger"}, {"INSERT", "slots"},
	} {
		a.exec(`CREATE TRIGGER refusal BEFORE ` + c.statement + ` ON relay_state.` + c.table + ` EXECUTE FUNCTION refuse()`)
		plan, err := a.PlanExpiry(t.Context(), Index{s}, s, &a.header)
		a.must(err)
		err = a.Update(t.Context(), false, func(h *Header) error { return a.Expire(t.Context(), &plan, h) })
		if err == nil || a.rowsOf("s") != before {
			t.Errorf("%s on %s was refused: the error is %v, and the ledger has %s", c.statement, c.table, err, a.chunks())
		}
		a.exec(`DROP TRIGGER refusal ON relay_state.` + c.table)
	}
}

// Up to that sequence, a duplicate ack may refer to a receipt that has expired. It belongs to the present stream.
func TestExpiryRaisesForgottenThrough(t *testing.T) {
	t.Parallel()
	a := newAgingLedger(t)
	for name, c := range map[string]struct {
		of           StreamID
		before, want uint64
	}{
		"the present stream":        {of: 2, before: 3, want: 7},
		"a later segment has gone":  {of: 2, before: 8, want: 8},
		"a segment of a former one": {of: 1, before: 3, want: 3},
	} {
		h := Header{Streams: []StreamHistory{{Stream: 1}, {Stream: 2}}, ForgottenThrough: c.before}
		a.must(a.Expire(t.Context(), &Expiry{Segment: Segment{Through: 1, Stream: c.of, Range: Range{5, 7}}}, &h))
		if h.ForgottenThrough != c.want {
			t.Errorf("%s: forgotten through %d, want %d", name, h.ForgottenThrough, c.want)
		}
	}
}
