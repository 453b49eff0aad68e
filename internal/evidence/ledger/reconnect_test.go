package ledger

import (
	"context"
	"errors"
	"os"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/history"
	"github.com/relay/relay/internal/postgres/state"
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

// If reading the segments of an old ledger had only the time of a write, the recorder would repeat it for ever.
func TestRecorderOutwaitsASlowOpening(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	config, err := pgx.ParseConfig(sandbox.PG(t).URL("postgres"))
	if err != nil {
		t.Fatal(err)
	}
	r := NewRecorder("s", func(context.Context) (*pgx.ConnConfig, error) { return config, nil },
		func(ctx context.Context, conn *pgx.Conn, _ Opening) (history.Era, error) {
			_, err := conn.Exec(ctx, "SELECT pg_sleep($1)", writeTimeout.Seconds())
			return history.Era{Name: "opened"}, err
		})
	defer r.disconnect(t.Context())
	first := buffered{opens: true}
	first.Add(Entry{Kind: Receipt, Sequence: 1}, 0)
	_, err = r.write(t.Context(), []buffered{first}) // this database has no ledger to write to
	if r.era.Name != "opened" || !errors.Is(err, state.ErrUnavailable) {
		t.Errorf("era %q, write: %v", r.era.Name, err)
	}
}
