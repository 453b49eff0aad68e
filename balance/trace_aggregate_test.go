package balance_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/stream"
	"github.com/relay/relay/test/harness"
)

// addOrder commits an event of the aggregate order-42, and returns its id.
func addOrder(w *harness.World) string {
	id := uuid.NewString()
	w.Exec(`INSERT INTO outbox (id, topic, payload, aggregate_id) VALUES ($1, 'x', '{}', 'order-42')`, id)
	return id
}

func TestFindTellsTheAggregateWithoutARow(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{})
	w.Start()
	id := addOrder(w)
	w.WaitCount(1)
	w.Exec(`DELETE FROM outbox`)
	found, err := balance.Find(sandbox.Patient(t), findConfig(t, w), id)
	if err != nil || found.Table != nil || found.AggregateID != "order-42" {
		t.Errorf("%v %+v", err, found)
	}
}

// statements records what a connection sends to PostgreSQL. It must not be shared.
type statements []string

func (s *statements) TraceQueryStart(ctx context.Context, _ *pgx.Conn, query pgx.TraceQueryStartData) context.Context {
	*s = append(*s, query.SQL)
	return ctx
}

func (*statements) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

// Without an index on the id, each lookup scans the table.
func TestFindReadsRowAndAggregateInOneLookup(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{})
	id := addOrder(w)
	cfg := findConfig(t, w)
	cfg.Stream += "_MISSING" // so that no comparison follows the lookup
	var sent statements
	cfg.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
		c.Tracer = &sent
		return nil
	}
	found, err := balance.Find(sandbox.Patient(t), cfg, id)
	if !errors.Is(err, stream.ErrStreamMissing) || found.AggregateID != "order-42" {
		t.Errorf("%v %+v", err, found)
	}
	if lookups := strings.Count(strings.Join(sent, "\n"), id); lookups != 1 {
		t.Errorf("%d lookups, want 1", lookups)
	}
}
