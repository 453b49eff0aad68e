package ledger

import (
	"context"
	"math"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
)

func TestNoLossIsForgotten(t *testing.T) {
	t.Parallel()
	const losses = 3 * mostLosses
	h := Header{Streams: []StreamHistory{{}}}
	for i := range uint64(losses) {
		h.Lose(Loss{Range: Range{10*i + 1, 10*i + 5}, Chunk: int64(i + 1)})
	}
	history := h.Streams[0]
	for i := range uint64(losses) {
		if !history.Lost(int64(i+1), 10*i+1) {
			t.Fatalf("loss %d is forgotten", i)
		}
	}
	if len(history.Losses) > mostLosses || history.Lost(losses, 10*losses-12) {
		t.Errorf("%d losses are kept, or recent ones are merged", len(history.Losses))
	}
}

// queryCounter is a tracer for one connection.
type queryCounter struct{ queries int }

func (c *queryCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	c.queries++
	return ctx
}

func (*queryCounter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

// Every check of the audit looks for the last receipt, however long ago the broker has lost the later ones.
func TestLastReceiptIsFoundWithoutReadingTheLostOnes(t *testing.T) {
	t.Parallel()
	const chunks, kept = 6 * segmentChunks, 3
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	config, err := pgx.ParseConfig(sandbox.Database(t))
	must(err)
	var counter queryCounter
	config.Tracer = &counter
	conn, err := pgx.ConnectConfig(t.Context(), config)
	must(err)
	defer conn.Close(t.Context())
	must(state.Ensure(t.Context(), conn, "p"))
	l := Ledger{conn, "s"}
	all := make([]Chunk, chunks)
	for i := range all {
		sequence := uint64(i + 1)
		all[i] = Chunk{Stream: 1, Acked: true, Range: Range{sequence, sequence}}
		all[i].Add(Entry{Kind: Receipt, Sequence: sequence}, 1)
	}
	must(l.Write(t.Context(), all...))
	index, _, err := l.seal(t.Context(), nil)
	must(err)

	loss := Loss{Range: Range{kept + 1, math.MaxInt64}, Chunk: chunks, Rewound: true}
	receipts := Receipts{Ledger: l, Index: index, History: StreamHistory{Stream: 1, Losses: []Loss{loss}}}
	counter.queries = 0
	last, err := receipts.Last(t.Context(), Range{1, math.MaxInt64})
	must(err)
	if last.Sequence != kept || counter.queries > 3 {
		t.Errorf("%d queries have found sequence %d beside %d segments", counter.queries, last.Sequence, len(index))
	}
}
