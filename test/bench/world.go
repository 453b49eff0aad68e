package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/sandbox"
)

// patience bounds any wait without progress.
const patience = time.Minute

// world is a database with the outbox of docs/production.md.
type world struct {
	*servers
	cfg      config
	dbName   string
	database string // URL
	conn     *pgx.Conn
	lanes    []*lane
}

func newWorld(ctx context.Context, s *servers, cfg config) (_ *world, err error) {
	w := &world{servers: s, cfg: cfg, dbName: newName()}
	if w.database, err = s.databaseURL(w.dbName); err != nil {
		return nil, err
	}
	if _, err := s.admin.Exec(ctx, "CREATE DATABASE "+w.dbName); err != nil {
		return nil, fmt.Errorf("create database %s: %w", w.dbName, err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, w.close(context.WithoutCancel(ctx)))
		}
	}()
	if w.conn, err = pgx.Connect(ctx, w.database); err != nil {
		return nil, err
	}
	if err := w.do(ctx, "outbox", "create", "--ordered-ids", "--database-url", w.database); err != nil {
		return nil, err
	}
	_, err = w.conn.Exec(ctx, `CREATE TABLE neighbour (n int, text text)`)
	return w, err
}

// reconnect replaces the world's connection, which may be broken.
func (w *world) reconnect(ctx context.Context) (err error) {
	_ = w.conn.Close(ctx)
	w.conn, err = pgx.Connect(ctx, w.database)
	return err
}

// reconnectAfterRestart also replaces the connection of the servers.
func (w *world) reconnectAfterRestart(ctx context.Context) (err error) {
	_ = w.admin.Close(ctx)
	if w.admin, err = pgx.Connect(ctx, w.pgURL); err != nil {
		return err
	}
	return w.reconnect(ctx)
}

// do runs a relay command in this process.
func (w *world) do(ctx context.Context, command ...string) error {
	var log bytes.Buffer
	if code := app.Run(ctx, append([]string{"relay"}, command...), &log, &log, nil); code != 0 {
		return fmt.Errorf("relay %s %s: exit %d: %s", command[0], command[1], code, log.String())
	}
	return nil
}

// statement returns a step that runs SQL.
func (w *world) statement(ctx context.Context, sql string) func() error {
	return func() error {
		_, err := w.conn.Exec(ctx, sql)
		return err
	}
}

// close removes everything that belongs to the world.
func (w *world) close(ctx context.Context) error {
	var errs []error
	for _, l := range w.lanes {
		errs = append(errs, l.close(ctx))
	}
	if w.conn != nil {
		errs = append(errs, w.conn.Close(ctx))
	}
	_, err := w.admin.Exec(ctx, "DROP DATABASE "+w.dbName+" WITH (FORCE)")
	return errors.Join(append(errs, err)...)
}

// eventColumns are those that an application writes. The id is the table's default.
const eventColumns = "topic, payload, aggregate_id, sequence, headers"

// insert returns a statement that inserts the events with the numbers from to to.
func (w *world) insert(from, to string) string {
	return "INSERT INTO outbox (" + eventColumns + ") " + w.events(from, to)
}

// events returns a query for the eventColumns of those events.
func (w *world) events(from, to string) string {
	headers := "NULL"
	if w.cfg.headers > 0 {
		pairs := make([]string, w.cfg.headers)
		for i := range pairs {
			pairs[i] = fmt.Sprintf(`"X-Header-%d":"value-of-header-%d"`, i, i)
		}
		headers = "'{" + strings.Join(pairs, ",") + "}'"
	}
	body := max(0, w.cfg.payload-len(`{"text": "", "order": 123456}`))
	return fmt.Sprintf(`SELECT 'order.created', jsonb_build_object('order', i, 'text', repeat('x', %d)), 'order-' || i, 1, %s::jsonb
		FROM generate_series(%s, %s) i`, body, headers, from, to)
}

// backlog commits the configured number of events, and for each event so many rows in a table that is not published.
func (w *world) backlog(ctx context.Context, neighbours int) error {
	return errors.Join(w.commitBacklog(ctx, w.cfg.events, neighbours), w.settle(ctx))
}

func (w *world) commitBacklog(ctx context.Context, events, neighbours int) error {
	other := ""
	if neighbours > 0 {
		other = fmt.Sprintf(`INSERT INTO neighbour SELECT i, 'not an event' FROM generate_series(1, %d) i;`, neighbours*w.cfg.perTx)
	}
	_, err := w.conn.Exec(ctx, fmt.Sprintf(`DO $$ DECLARE n int := 1; BEGIN
		WHILE n <= %d LOOP SET LOCAL synchronous_commit = off; %s; %s COMMIT; n := n + %d; END LOOP; END $$`,
		events, w.insert("n", fmt.Sprintf("least(n + %d, %d)", w.cfg.perTx-1, events)), other, w.cfg.perTx))
	return err
}

// fill inserts small rows into the outbox.
func (w *world) fill(ctx context.Context, rows int) error {
	const step = 500_000
	for left := rows; left > 0; left -= step {
		_, err := w.conn.Exec(ctx, `INSERT INTO outbox (topic, payload) SELECT 'order.created', '{}' FROM generate_series(1, $1)`, min(left, step))
		if err != nil {
			return err
		}
	}
	return w.settle(ctx)
}

// settle does the work that PostgreSQL would otherwise do for new rows during a measurement.
func (w *world) settle(ctx context.Context) error {
	_, err := w.conn.Exec(ctx, "VACUUM (FREEZE, ANALYZE) outbox, neighbour")
	if err == nil && w.cfg.pg == "" {
		_, err = w.conn.Exec(ctx, "CHECKPOINT")
	}
	return err
}

// retry repeats try until it succeeds.
func retry(ctx context.Context, what string, try func() error) (last error) {
	err := sandbox.Until(ctx, patience, what, func() (bool, error) { last = try(); return last == nil, nil })
	return errors.Join(err, last)
}

func pause(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return nil
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-timer.C:
		return nil
	}
}
