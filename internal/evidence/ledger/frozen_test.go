package ledger

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/history"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

func connect(t *testing.T) *pgx.Conn {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), sandbox.PG(t).URL("postgres"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}

// The creation of a slot would wait for that transaction.
func TestFrozenRecorderLosesItsTransaction(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	observer := connect(t)
	config := observer.Config()
	var frozen atomic.Uint64 // the transaction's id
	r := NewRecorder("s", func(context.Context) (*pgx.ConnConfig, error) { return config, nil },
		func(ctx context.Context, conn *pgx.Conn, _ Opening) (history.Era, error) {
			return history.Era{}, state.Write(ctx, conn, func(tx pgx.Tx) error {
				var xid uint64
				if err := tx.QueryRow(ctx, `SELECT pg_current_xact_id()`).Scan(&xid); err != nil {
					return err
				}
				frozen.Store(xid)
				<-t.Context().Done()
				return errors.New("thawed")
			})
		})
	r.Stored(&outbox.Event{ID: "1"}, &stream.State{Created: time.Now()}, 1)
	t.Cleanup(r.Start(t.Context(), slog.New(slog.DiscardHandler)))
	sandbox.WaitFor(t, 6*writeTimeout, "the recorder freezes", func() (bool, error) { return frozen.Load() != 0, nil })
	sandbox.WaitFor(t, 6*writeTimeout, "PostgreSQL aborts the transaction", func() (aborted bool, err error) {
		err = observer.QueryRow(t.Context(), `SELECT pg_xact_status($1) = 'aborted'`, frozen.Load()).Scan(&aborted)
		return aborted, err
	})
}

// A smart shutdown would wait for that session, and refuse the next leader's connection meanwhile.
func TestFrozenRecorderLosesItsSession(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	observer := connect(t)
	config := observer.Config()
	var pid atomic.Uint32
	r := NewRecorder("s", func(context.Context) (*pgx.ConnConfig, error) { return config, nil },
		func(_ context.Context, conn *pgx.Conn, _ Opening) (history.Era, error) {
			pid.Store(conn.PgConn().PID())
			<-t.Context().Done()
			return history.Era{}, errors.New("thawed")
		})
	r.Stored(&outbox.Event{ID: "1"}, &stream.State{Created: time.Now()}, 1)
	t.Cleanup(r.Start(t.Context(), slog.New(slog.DiscardHandler)))
	sandbox.WaitFor(t, 6*writeTimeout, "the recorder freezes", func() (bool, error) { return pid.Load() != 0, nil })
	sandbox.WaitFor(t, 6*writeTimeout, "PostgreSQL ends the session", func() (gone bool, err error) {
		err = observer.QueryRow(t.Context(), `SELECT NOT EXISTS (SELECT FROM pg_stat_activity WHERE pid = $1)`, pid.Load()).Scan(&gone)
		return gone, err
	})
}

// The audit and repairs write on sessions without a limit.
func TestEveryWriteHasAnIdleTimeout(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	conn := connect(t)
	const show = `SHOW idle_in_transaction_session_timeout`
	for session, want := range map[string]string{"0": "1min", "50s": "50s"} {
		var inside, after string
		_, err := conn.Exec(t.Context(), `SET idle_in_transaction_session_timeout = '`+session+`'`)
		err = errors.Join(err,
			state.Write(t.Context(), conn, func(tx pgx.Tx) error { return tx.QueryRow(t.Context(), show).Scan(&inside) }),
			conn.QueryRow(t.Context(), show).Scan(&after))
		if err != nil || inside != want || after != session {
			t.Errorf("a session with %s has %s in the write, want %s, and %s after it: %v", session, inside, want, after, err)
		}
	}
}
