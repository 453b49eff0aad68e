package retention

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/retention"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// segmentListings is a tracer that records how many rows each listing of the ledger's segments returns.
type segmentListings struct {
	rows       []int64
	afterFirst func()
	listing    bool // the running query is one
}

func (l *segmentListings) TraceQueryStart(ctx context.Context, _ *pgx.Conn, d pgx.TraceQueryStartData) context.Context {
	l.listing = strings.Contains(d.SQL, "SELECT entries FROM relay_state.ledger") && strings.Contains(d.SQL, "version = 2")
	return ctx
}

func (l *segmentListings) TraceQueryEnd(_ context.Context, _ *pgx.Conn, d pgx.TraceQueryEndData) {
	if !l.listing {
		return
	}
	l.rows = append(l.rows, d.CommandTag.RowsAffected())
	if len(l.rows) == 1 {
		l.afterFirst()
	}
}

// A pass has two slices, and segments are sealed during the first. The second reads those, and the last one it knows.
func TestLaterSliceListsOnlyNewSegments(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const sealedMeanwhile = 3
	s := fixture.NewScene(t, harness.Config{})
	s.CreatedAt = fixture.TwoDaysAgo + " + i * interval '1 ms'"
	s.Deliver(rowset.SliceRows+1, fixture.NoAudit)
	s.Stop()
	listings := &segmentListings{afterFirst: func() { s.AddSegments(sealedMeanwhile, time.Hour) }}
	traced, err := pgx.ParseConfig(s.Database)
	s.Must(err)
	traced.Tracer = listings
	conn, err := pgx.ConnectConfig(t.Context(), traced)
	s.Must(err)
	defer conn.Close(t.Context())
	cfg := retention.Config{
		Slot:      slot.Config{Slot: s.Slot, Publication: s.Publication, Tables: []outbox.Table{{Schema: "public", Name: "outbox"}}},
		OlderThan: 24 * time.Hour, DryRun: true, NATS: s.NC, Stream: s.StreamName,
	}

	for _, added := range []int{10, 100} {
		s.AddSegments(added, time.Hour)
		listings.rows = nil
		result, err := retention.Prune(s.Context(), conn, cfg)
		if err != nil || result.Rows != int64(s.Written) {
			t.Fatalf("got %+v and %v, want all rows to go", result, err)
		}
		t.Log("segments listed:", listings.rows)
		if len(listings.rows) != 2 || listings.rows[1] != sealedMeanwhile+1 {
			t.Errorf("want all segments, and then %d", sealedMeanwhile+1)
		}
	}
}
