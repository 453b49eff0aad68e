package ledger

import (
	"context"
	"errors"
	"os"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
)

func TestMain(m *testing.M) { os.Exit(sandbox.Run(m)) }

// After a cut-over the old connection still works, and must get no more receipts.
func TestRecorderReconnectsForEachSession(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	old, err := pgx.Connect(t.Context(), sandbox.PG(t).URL("postgres"))
	if err != nil {
		t.Fatal(err)
	}
	defer old.Close(t.Context())
	noPrimary := errors.New("no primary")
	r := NewRecorder("s", func(context.Context) (*pgx.ConnConfig, error) { return nil, noPrimary }, nil)
	r.conn = old
	r.Notify(func() {})
	if err := r.connect(t.Context()); !errors.Is(err, noPrimary) || !old.IsClosed() {
		t.Errorf("write: %v; the old connection is closed: %t", err, old.IsClosed())
	}
}
