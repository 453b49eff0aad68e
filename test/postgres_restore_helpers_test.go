package test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"syscall"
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
	pg := ownPostgres(t, map[string]string{"track_commit_timestamp": "on"})
	return &restorablePostgres{Postgres: pg, t: t, kept: filepath.Join(filepath.Dir(dataFolder(pg)), "kept")}
}

// keep copies the data folder, between two runs of the server.
func (r *restorablePostgres) keep(w *harness.World) {
	r.t.Helper()
	r.awaitLedger(w)
	stopPostgres(r.t, r.Postgres, sandbox.Fast)
	copyFolder(r.t, dataFolder(r.Postgres), r.kept)
	startPostgres(r.t, r.Postgres, w)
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
	stopPostgres(r.t, r.Postgres, sandbox.Immediate)
	if err := os.RemoveAll(dataFolder(r.Postgres)); err != nil {
		r.t.Fatal(err)
	}
	if err := os.Rename(r.kept, dataFolder(r.Postgres)); err != nil {
		r.t.Fatal(err)
	}
	startPostgres(r.t, r.Postgres, w)
}

// change calls what stops and starts the server.
func (r *restorablePostgres) change(w *harness.World, do func(context.Context) error) {
	r.t.Helper()
	if err := do(r.t.Context()); err != nil {
		r.t.Fatal(err)
	}
	w.Conn = connect(r.t, w)
}

func dataFolder(pg *sandbox.Postgres) string {
	return filepath.Join(filepath.Dir(pg.LogPath()), "data")
}

// copyFolder copies a folder with its modes and owners.
func copyFolder(t *testing.T, from, to string) {
	t.Helper()
	err := filepath.WalkDir(from, func(path string, d os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		target := filepath.Join(to, strings.TrimPrefix(path, from))
		if d.IsDir() {
			err = os.Mkdir(target, info.Mode().Perm())
		} else {
			var data []byte
			if data, err = os.ReadFile(path); err == nil {
				err = os.WriteFile(target, data, info.Mode().Perm())
			}
		}
		if owner, ok := info.Sys().(*syscall.Stat_t); ok && err == nil {
			err = os.Chown(target, int(owner.Uid), int(owner.Gid))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
