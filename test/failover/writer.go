//go:build linux

package main

import (
	"cmp"
	"context"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/test/setups"
)

const (
	writeEvery = 100 * time.Millisecond
	writeLimit = 3 * time.Second // then the writer gives up its connections

	// keySQL names an event by its id and its content, because a failover can issue an id again.
	keySQL = "id || ' ' || token"

	// serverSQL identifies one run of one postmaster.
	serverSQL = "SELECT host(inet_server_addr()) || ':' || inet_server_port() || ' ' || pg_postmaster_start_time()"
)

// pace is how fast the application writes: four times burst events in each step.
type pace struct {
	every time.Duration
	burst int
}

// write plays the application until ctx ends. It watches each node separately, so that a frozen one does not delay the
// first commit on the other, which would flatter relay's times.
func write(ctx context.Context, l *ledger, s setups.Setup, at pace, nodes ...*node) {
	var turn sync.Mutex
	var all sync.WaitGroup
	for _, n := range nodes {
		all.Go(func() {
			for pause(ctx, writeEvery) == nil {
				if w := (writer{ledger: l, setup: s, turn: &turn, pace: at}); !n.fenced.Load() {
					_ = w.session(ctx, n.url("shop")) // the faults end sessions
				}
			}
		})
	}
	all.Wait()
}

// writer writes to one node while that is the primary.
type writer struct {
	ledger *ledger
	setup  setups.Setup
	turn   *sync.Mutex // held during a COMMIT
	conns  [2]*pgx.Conn
	server string
	pace
}

func (w *writer) session(ctx context.Context, url string) (err error) {
	for i := range w.conns {
		if w.conns[i], err = pgx.Connect(ctx, url+"&connect_timeout=5"); err != nil {
			return err
		}
		defer w.conns[i].Close(ctx) //nolint:errcheck // the session has failed or is over
	}
	for due := time.Now(); err == nil; {
		if due = due.Add(w.every); time.Since(due) > time.Second { // it makes up for a short stall only
			due = time.Now()
		}
		if err = w.step(ctx); err == nil {
			err = cmp.Or(ctx.Err(), pause(ctx, time.Until(due)))
		}
	}
	return err
}

// step commits two overlapping transactions in the reverse order of their start, so that neither transaction ids nor
// created_at give the commit order. One has a released and a rolled-back savepoint.
func (w *writer) step(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), writeLimit)
	defer cancel()
	outer, inner := w.conns[0], w.conns[1]
	var standby bool
	if err := outer.QueryRow(ctx, serverSQL+", pg_is_in_recovery()").Scan(&w.server, &standby); err != nil || standby {
		return err
	}
	first, err := w.insert(ctx, outer, "BEGIN; $event; SAVEPOINT s; $event; RELEASE s; $event; SAVEPOINT s; $event; ROLLBACK TO s")
	if err != nil {
		return err
	}
	second, err := w.insert(ctx, inner, "BEGIN; $event")
	if err != nil {
		return err
	}
	if err := w.commit(ctx, inner, second); err != nil {
		return err
	}
	return w.commit(ctx, outer, first[:3*w.burst])
}

// insert runs a script with a burst of inserts in the place of each $event, and returns the keys of the events.
func (w *writer) insert(ctx context.Context, conn *pgx.Conn, script string) (keys []string, _ error) {
	script = strings.ReplaceAll(script, "$event", strings.Repeat("$event; ", w.burst-1)+"$event")
	script = strings.ReplaceAll(script, "$event", `WITH e AS (INSERT INTO outbox (id, topic, payload)
		VALUES (`+w.setup.IDSQL("nextval('aggregate_version')")+`, 'live', jsonb_build_object('token', gen_random_uuid())) RETURNING *)
		INSERT INTO written SELECT id, payload ->> 'token' FROM e RETURNING `+keySQL)
	if w.setup.Has(setups.DeletedAtOnce) {
		script += "; DELETE FROM outbox"
	}
	results, err := conn.PgConn().Exec(ctx, script).ReadAll()
	for _, result := range results {
		for _, row := range result.Rows {
			keys = append(keys, string(row[0]))
		}
	}
	return keys, err
}

func (w *writer) commit(ctx context.Context, conn *pgx.Conn, ids []string) error {
	w.turn.Lock()
	defer w.turn.Unlock()
	w.ledger.committing(w.server, ids)
	_, err := conn.Exec(ctx, "COMMIT")
	if err == nil {
		w.ledger.committed()
	}
	return err
}
