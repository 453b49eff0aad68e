package reconcile

import (
	"testing"
	"time"

	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/stream"
)

// Retention deletes on a verdict that stands, without reading the rest of the ledger (I10).
func TestWhichVerdictStandsOnAFirstLook(t *testing.T) {
	receipt := verdict.Evidence{Source: verdict.Receipt, Sequence: 1}
	for name, c := range map[string]struct {
		verdict Verdict
		proofs  []proof
		stands  bool
	}{
		"a receipt":                {Verdict{Kind: verdict.Stored, by: receipt}, []proof{{}, {}}, true},
		"a pending row":            {Verdict{Kind: verdict.Pending}, nil, true},
		"the slot rule":            {Verdict{Kind: verdict.Presumed}, nil, false},
		"a release without a note": {Verdict{Kind: verdict.Accepted}, nil, false},
		"a removed message":        {Verdict{Kind: verdict.Removed, by: receipt}, []proof{{}}, false},
		"the last ack is a duplicate": {
			Verdict{Kind: verdict.Expired, by: receipt}, []proof{{}, {duplicate: true}}, false,
		},
	} {
		if got := c.verdict.standsOnFirstLook(c.proofs); got != c.stands {
			t.Errorf("%s: the verdict stands: %t", name, got)
		}
	}
}

// The present stream has the sequences 5 to 10, of which the comparison has read 7 and 8. A former one had 5 to 10 too.
// A row may go only if its receipt's message is stored or has expired (I10).
func TestFateOfAReceiptWhoseMessageWasNotFound(t *testing.T) {
	const former, present = ledger.StreamID(1), ledger.StreamID(2)
	type history = ledger.StreamHistory
	purge := []ledger.Loss{{Range: ledger.Range{First: 4, Last: 4}, Chunk: 1}}
	for name, c := range map[string]struct {
		of       ledger.StreamID
		sequence uint64
		history  history
		want     verdict.Kind
	}{
		"the first message":          {present, 5, history{}, verdict.Stored},
		"the last message":           {present, 10, history{}, verdict.Stored},
		"just before the first":      {present, 4, history{}, verdict.Removed},
		"just beyond the last":       {present, 11, history{ExpiredThrough: 11}, verdict.Removed},
		"it was sought":              {present, 7, history{}, verdict.Removed},
		"it has expired":             {present, 4, history{ExpiredThrough: 4}, verdict.Expired},
		"the one before has expired": {present, 4, history{ExpiredThrough: 3}, verdict.Removed},
		"it may have expired":        {present, 4, history{DoubtfulThrough: 4}, verdict.Unknown},
		"it was purged before":       {present, 4, history{ExpiredThrough: 4, Losses: purge}, verdict.Removed},
		"its stream was deleted":     {former, 6, history{}, verdict.Removed},
		"it had expired by then":     {former, 4, history{ExpiredThrough: 10}, verdict.Expired},
		"first in a deleted queue":   {former, 5, history{ExpiredThrough: 10}, verdict.Unknown},
		"last in a deleted queue":    {former, 10, history{ExpiredThrough: 10}, verdict.Unknown},
	} {
		var e Evidence
		e.Observed.Created = time.UnixMicro(int64(present))
		e.Observed.FirstSeq, e.Observed.LastSeq = 5, 10
		e.Observed.Messages = 5
		e.scanned.Add(ledger.Range{First: 7, Last: 8})
		c.history.Stream = c.of
		c.history.FirstSeq, c.history.LastSeq = 5, 10
		// The other stream's history would explain any absence.
		e.header.Streams = []history{{Stream: former + present - c.of, ExpiredThrough: 99}, c.history}
		receipt := proof{
			Evidence: verdict.Evidence{Source: verdict.Receipt, Chunk: 1, Stream: int64(c.of), Sequence: c.sequence},
		}
		if got := e.whereabouts(&receipt).Fate(); got != c.want {
			t.Errorf("%s: got kind %d, want %d", name, got, c.want)
		}
	}
}

// A duplicate ack proves nothing if the receipt of the first ack has expired, and a receipt that is newer than the rows
// may be that of another row with the id (I10).
func TestReceiptAtTheEdgeOfItsProof(t *testing.T) {
	const read = 1000 // when the rows were read
	for name, c := range map[string]struct {
		sequence       uint64
		committed      int64
		duplicate      bool
		unproved, late bool
	}{
		"an early receipt":            {sequence: 5, committed: read},
		"the first ack has expired":   {sequence: 5, duplicate: true, unproved: true},
		"the first ack is just there": {sequence: 6, duplicate: true},
		"just after the rows":         {sequence: 6, committed: read + 1, late: true},
	} {
		e := Evidence{Selection: Old(nil, nil), Rows: &rowset.Set{Now: time.UnixMicro(read)}}
		e.Observed.Created = time.UnixMicro(1)
		e.header.ForgottenThrough = 5
		receipt := verdict.Evidence{Source: verdict.Receipt, Stream: 1, Sequence: c.sequence, Committed: c.committed}
		got := e.evidenceOf(&group{proofs: []proof{{Evidence: receipt, duplicate: c.duplicate}}}, nil)[0]
		if got.Unproved != c.unproved || got.Late != c.late {
			t.Errorf("%s: unproved is %t, and late %t", name, got.Unproved, got.Late)
		}
	}
}

// An id has one piece of evidence more than is kept. The newest may be the one that keeps the row, and none may be
// left over for the next id.
func TestNewestEvidenceBehindTheLimitIsKept(t *testing.T) {
	proofs := extsort.New(byKey, false)
	defer proofs.Close()
	for sequence := range uint64(mostProofs + 1) {
		proofs.Add(proof{Evidence: verdict.Evidence{Sequence: sequence}})
	}
	sorted := proofs.Sorted()
	kept := popProofs(sorted, stream.Key{}, nil)
	if newest := kept[len(kept)-1].Sequence; newest != mostProofs || sorted.Peek() != nil {
		t.Errorf("the newest of %d pieces has sequence %d, or one is left over", len(kept), newest)
	}
}
