package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
)

// migration is one large transaction in another table, beside a steady flow of events.
type migration struct {
	name   string
	sql    func(w *world, rows int) string
	events int     // in the transaction
	others []setup // relays besides the default one
}

const migrationRate = 50 // events a second

func migrations() []migration {
	fill := func(rows int) string {
		return fmt.Sprintf(`INSERT INTO neighbour SELECT i, repeat('x', 100) FROM generate_series(1, %d) i`, rows)
	}
	savepoints := func(rollBack string) func(*world, int) string {
		return func(_ *world, rows int) string {
			return fmt.Sprintf(`DO $$ BEGIN FOR n IN 1..%d LOOP BEGIN %s; IF %s THEN RAISE unique_violation; END IF;
				EXCEPTION WHEN unique_violation THEN END; END LOOP; END $$`, rows/100, fill(100), rollBack)
		}
	}
	unstreamed := []setup{{label: "`--no-streaming`", flags: []string{"--no-streaming"}}} // with many savepoints it would take minutes
	return []migration{
		{
			name: "one INSERT", sql: func(_ *world, rows int) string { return fill(rows) },
			others: unstreamed,
		},
		{name: "with an event in it", sql: func(w *world, rows int) string { return w.insert("1", "1") + "; " + fill(rows) }, events: 1},
		{name: "a savepoint for each 100 rows", sql: savepoints("false")},
		{name: "1 % of those savepoints roll back", sql: savepoints("n % 100 = 0")},
		{name: "the last tenth rolls back", others: unstreamed, sql: func(_ *world, rows int) string {
			return fmt.Sprintf(`BEGIN; %s; SAVEPOINT s; %s; ROLLBACK TO s; COMMIT`, fill(rows-rows/10), fill(rows/10))
		}},
	}
}

// migrated is what a migration has cost one reader.
type migrated struct {
	longest   figure // seconds from an event's commit to its storage, or to its arrival at the bare reader
	spilled   figure // MB
	walsender figure // seconds of CPU; unknown if another walsender took over
	rss       figure // peak, in MiB
}

func measureMigration(ctx context.Context, s *servers, cfg config) (*table, error) {
	t := &table{
		Caption: fmt.Sprintf("One transaction writes %d rows of 100 bytes into another table, beside %d events a second; %s.",
			cfg.migrationRows, migrationRate, cfg.turnsText()),
		columns: []column{{"longest delay, s", 2}, {"spilled MB", 0}, {"walsender CPU, s", 1}, {"of the bare reader's", 2}, {"peak MiB", 0}},
	}
	walsender := func(m migrated) figure { return m.walsender }
	for _, m := range migrations() {
		readers := append([]setup{{label: "bare reader"}, {label: "relay"}}, m.others...)
		all, err := inTurns(cfg.turns, labels(readers), func(_, i int) (migrated, error) {
			if i == 0 {
				return m.besideBareReader(ctx, s, cfg)
			}
			return m.besideRelay(ctx, s, cfg, readers[i])
		})
		if err != nil {
			return nil, fmt.Errorf("%s: %w", m.name, err)
		}
		for i, turns := range all {
			t.add(m.name+": "+readers[i].label,
				median(turns, func(m migrated) figure { return m.longest }), median(turns, func(m migrated) figure { return m.spilled }),
				median(turns, walsender), medianRatio(turns, all[0], walsender), median(turns, func(m migrated) figure { return m.rss }))
		}
	}
	return t, nil
}

func (m migration) besideRelay(ctx context.Context, s *servers, cfg config, relay setup) (cost migrated, err error) {
	err = withRelay(ctx, s, cfg, relay, func(l *lane) (err error) {
		total := 1 // of withRelay
		cost, err = m.run(ctx, l, func(events int) error {
			total += events
			_, err := l.untilWithin(ctx, total, 15*time.Minute) // a relay without streaming stores nothing for minutes
			return err
		})
		if err != nil {
			return err
		}
		usage, errUsage := l.relay.Usage()
		all, err := l.latencies(ctx, total)
		if err := errors.Join(err, errUsage); err != nil {
			return err
		}
		cost.longest, cost.rss = slices.Max(all[1:])/1000, mebibytes(usage.PeakRSSBytes)
		return nil
	})
	return cost, err
}

func (m migration) besideBareReader(ctx context.Context, s *servers, cfg config) (cost migrated, err error) {
	w, err := newWorld(ctx, s, cfg)
	if err != nil {
		return cost, err
	}
	defer closing(ctx, &err, w.close)
	l, err := w.newLane(ctx, setup{})
	if err != nil {
		return cost, err
	}
	var reader bareReader
	reading, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	stop := l.beside(ctx, func(ctx context.Context) { fail(reader.read(ctx, w.database, l.name)) })
	cost, err = m.run(reading, l, func(events int) error {
		return retry(reading, "the bare reader has all events", func() error {
			if n := reader.events.Load(); n < int64(events) {
				return fmt.Errorf("it has %d of %d", n, events)
			}
			return nil
		})
	})
	if err != nil {
		return cost, errors.Join(err, context.Cause(reading))
	}
	stop()
	cost.longest, cost.rss = figure(reader.longest.Seconds()), unknown()
	return cost, nil
}

// run runs the migration, and waits until the lane's reader has delivered all events.
func (m migration) run(ctx context.Context, l *lane, delivered func(events int) error) (cost migrated, err error) {
	if err := l.settle(ctx); err != nil {
		return cost, err
	}
	const holder = `SELECT coalesce(active_pid, 0) FROM pg_replication_slots WHERE slot_name = $1`
	var first, last, events int
	var before, after spent
	err = inOrder(
		func() (err error) { before, err = l.walsenderSpent(ctx, l.name); return err },
		func() error { return l.admin.QueryRow(ctx, holder, l.name).Scan(&first) },
		func() (err error) { events, err = l.flowDuring(ctx, m.sql(l.world, l.cfg.migrationRows)); return err },
		func() error { return delivered(events + m.events) },
		func() (err error) { after, err = l.walsenderSpent(ctx, l.name); return err },
		func() error { return l.admin.QueryRow(ctx, holder, l.name).Scan(&last) },
		func() (err error) { cost.spilled, err = l.spilled(ctx); return err },
	)
	if cost.walsender = after.cpu - before.cpu; first != last {
		cost.walsender = unknown()
	}
	return cost, err
}

// spilled returns the MB that the slot's walsenders have written to disk.
func (l *lane) spilled(ctx context.Context) (mb figure, err error) {
	err = l.admin.QueryRow(ctx, `SELECT spill_bytes / 1e6::float8 FROM pg_stat_replication_slots WHERE slot_name = $1`, l.name).Scan(&mb)
	return mb, err
}

// flowDuring commits single events while another session runs a transaction, and for a second more. It returns their number.
func (w *world) flowDuring(ctx context.Context, transaction string) (events int, err error) {
	conn, err := pgx.Connect(ctx, w.database)
	if err != nil {
		return 0, err
	}
	defer closing(ctx, &err, conn.Close)
	flowing, end := context.WithCancel(ctx)
	ended := make(chan error)
	go func() {
		_, err := conn.Exec(flowing, transaction)
		err = errors.Join(err, pause(flowing, time.Second))
		end()
		ended <- err
	}()
	for due := time.Now(); err == nil && flowing.Err() == nil; due = due.Add(time.Second / migrationRate) {
		_, err = w.conn.Exec(ctx, w.insert("1", "1"))
		err = errors.Join(err, pause(ctx, time.Until(due)))
		events++
	}
	end()
	return events, errors.Join(err, <-ended)
}
