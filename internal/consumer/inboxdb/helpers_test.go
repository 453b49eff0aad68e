package inboxdb

import (
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/internal/sandbox"
)

const limit = 60 * time.Second

func TestMain(m *testing.M) { os.Exit(sandbox.Run(m)) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// should is must for a step inside a transaction. If the test ended there, its pool would wait for that connection.
func should(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Error(err)
	}
}

// openPool returns a pool on an empty database.
func openPool(t *testing.T) *pgxpool.Pool {
	t.Helper()
	pool, err := pgxpool.New(t.Context(), sandbox.Database(t))
	must(t, err)
	t.Cleanup(pool.Close)
	return pool
}

// logBuffer keeps a log. It is safe for concurrent use.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

func (b *logBuffer) logger() *slog.Logger { return slog.New(slog.NewTextHandler(b, nil)) }

func (b *logBuffer) wait(t *testing.T, text string) {
	t.Helper()
	sandbox.WaitFor(t, limit, "the log has "+text, func() (bool, error) { return strings.Contains(b.String(), text), nil })
}

// inspected opens db as a consumer does at its start.
func inspected(t *testing.T, db DB) *Database {
	t.Helper()
	d, err := Open(t.Context(), db, 0, slog.New(slog.DiscardHandler))
	must(t, err)
	t.Cleanup(d.Close)
	must(t, d.Inspect(t.Context(), func(pgx.Tx) error { return nil }))
	return d
}

func batchOf(statement string) *pgx.Batch {
	statements := &pgx.Batch{}
	statements.Queue(statement)
	return statements
}
