package harness

import (
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
)

// Connect opens one more connection to the world's database.
func Connect(t *testing.T, w *World) *pgx.Conn {
	t.Helper()
	return sandbox.Connect(t, w.Database)
}

// InSession returns what runs statements on a connection of its own.
func InSession(t *testing.T, w *World) func(sql string, args ...any) {
	t.Helper()
	conn := Connect(t, w)
	return func(sql string, args ...any) {
		t.Helper()
		if _, err := conn.Exec(t.Context(), sql, args...); err != nil {
			t.Fatalf("%s: %v", sql, err)
		}
	}
}
