package balance_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

func TestBrokenConnectionIsNoChangeOfRows(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w, r := withMissingEvents(t, harness.Config{})
	terminate := func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, `SELECT pg_terminate_backend(pg_backend_pid())`)
		return err
	}
	query := func(ctx context.Context, c *reconcile.Comparison) error {
		if err := c.Rows.QueryLatest(ctx, nil, terminate); err == nil || errors.Is(err, rowset.ErrChanged) {
			t.Errorf("the query ends with %v", err)
		}
		return nil
	}
	o := reconcile.Options{Config: r.Config.Config}
	if err := reconcile.Run(sandbox.Patient(t), w.Conn, w.NC, reconcile.Briefly(time.Time{}), o, query); err != nil {
		t.Error(err)
	}
}
