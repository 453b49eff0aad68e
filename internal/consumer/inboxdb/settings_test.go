package inboxdb

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
)

// oneSession returns a DB that is no pool, so that the work and the questions share its session. It has a table.
func oneSession(t *testing.T) *pgx.Conn {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), sandbox.Database(t))
	must(t, err)
	t.Cleanup(func() { _ = conn.Close(context.WithoutCancel(t.Context())) })
	_, err = conn.Exec(t.Context(), `CREATE TABLE inbox ()`)
	must(t, err)
	return conn
}

// A handler's SET hides the tables. That is no fault of the next event, and from then on each kind of transaction
// reaches them.
func TestEachTransactionRestoresTheSettings(t *testing.T) {
	t.Parallel()
	conn := oneSession(t)
	ctx := t.Context()
	for _, set := range []string{`SET search_path = tenant`, `SET ROLE pg_monitor`} {
		d := inspected(t, conn)
		restoring, err := Restoring(ctx, conn)
		must(t, err)
		must(t, d.DoMarked(ctx, Mark{}, batchOf(set), nil))
		if err := d.DoMarked(ctx, Mark{}, batchOf(`TABLE inbox`), nil); endOf(err) != "lost" {
			t.Errorf("after %s, the next transaction returns %#v", set, err)
		}
		for name, err := range map[string]error{
			"DoMarked":  d.DoMarked(ctx, Mark{}, batchOf(`TABLE inbox`), nil),
			"Do":        d.Do(ctx, batchOf(`TABLE inbox`), nil),
			"Ask":       d.Ask(ctx, batchOf(`TABLE inbox`)),
			"Restoring": transact(ctx, restoring, batchOf(`TABLE inbox`), nil),
		} {
			if err != nil {
				t.Errorf("after %s, %s returns %v", set, name, err)
			}
		}
		_, err = conn.Exec(ctx, `RESET search_path; RESET ROLE`)
		must(t, err)
	}
}

// A missing table is excused only once, and only in the inbox's own statements. Otherwise its event would be tried for
// ever.
func TestMissingTableIsNotAlwaysExcused(t *testing.T) {
	t.Parallel()
	d := inspected(t, oneSession(t))
	ctx := t.Context()
	handler := func(tx pgx.Tx) error { return errorOf(tx.Exec(ctx, `TABLE missing`)) }
	if err := d.DoMarked(ctx, Mark{}, &pgx.Batch{}, handler); endOf(err) != "failed" {
		t.Errorf("a handler's statement returns %#v", err)
	}
	for i, c := range []struct{ opening, want string }{
		{`SELECT 1/0`, "failed"}, {`TABLE missing`, "lost"}, {`TABLE missing`, "failed"},
	} {
		if err := d.DoMarked(ctx, Mark{}, batchOf(c.opening), nil); endOf(err) != c.want {
			t.Errorf("opening %d returns %#v", i, err)
		}
	}
}

// Heartbeats, evictions and the verdict on an attempt must not wait for the workers, which may have all connections.
func TestQuestionsNeedNoConnectionOfThePool(t *testing.T) {
	t.Parallel()
	pool := openPool(t)
	d := inspected(t, pool)
	pool.Close()
	must(t, d.Ask(t.Context(), batchOf(`SELECT`)))
	lost := &LostError{Err: errors.New("the session has ended"), begun: true, server: d.firstServer}
	if d.Await(t.Context(), lost, time.Now(), func(error) bool { return false }) {
		t.Error("the database counts as unreachable")
	}
}
