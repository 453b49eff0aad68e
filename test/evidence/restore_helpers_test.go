package evidence

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// restorablePostgres is a PostgreSQL that can be set back to an earlier state of its data folder.
type restorablePostgres struct {
	*sandbox.Postgres
	t    *testing.T
	kept string
}

func startRestorablePostgres(t *testing.T) *restorablePostgres {
	t.Helper()
	pg := harness.OwnPostgres(t, map[string]string{"track_commit_timestamp": "on"})
	return &restorablePostgres{Postgres: pg, t: t, kept: filepath.Join(filepath.Dir(harness.DataFolder(pg)), "kept")}
}

// keep copies the data folder, between two runs of the server.
func (r *restorablePostgres) keep(w *harness.World) {
	r.t.Helper()
	r.awaitLedger(w)
	harness.StopPostgres(r.t, r.Postgres, sandbox.Fast)
	harness.CopyFolder(r.t, harness.DataFolder(r.Postgres), r.kept)
	harness.StartPostgres(r.t, r.Postgres, w)
}

// awaitLedger waits for the first receipt. In a copy from before it, nothing shows that the table keeps its rows.
func (r *restorablePostgres) awaitLedger(w *harness.World) {
	r.t.Helper()
	sandbox.WaitFor(r.t, harness.Limit, "the ledger has a receipt", func() (has bool, err error) {
		err = w.Conn.QueryRow(r.t.Context(), `SELECT EXISTS (SELECT FROM relay_state.ledger WHERE acked)`).Scan(&has)
		return has, err
	})
}

// restore has the server begin again with the copy.
func (r *restorablePostgres) restore(w *harness.World) {
	r.t.Helper()
	harness.StopPostgres(r.t, r.Postgres, sandbox.Immediate)
	if err := os.RemoveAll(harness.DataFolder(r.Postgres)); err != nil {
		r.t.Fatal(err)
	}
	if err := os.Rename(r.kept, harness.DataFolder(r.Postgres)); err != nil {
		r.t.Fatal(err)
	}
	harness.StartPostgres(r.t, r.Postgres, w)
}

// change calls what stops and starts the server.
func (r *restorablePostgres) change(w *harness.World, do func(context.Context) error) {
	r.t.Helper()
	if err := do(r.t.Context()); err != nil {
		r.t.Fatal(err)
	}
	w.Conn = harness.Connect(r.t, w)
}
