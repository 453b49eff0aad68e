package retention

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	_ "time/tzdata" // for machines without a zone database

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/retention"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// Partitions are days of UTC. A local day of 23 or 25 hours must not repeat or skip one.
func TestPartitionsAheadAcrossDaylightSavingTime(t *testing.T) {
	t.Parallel()
	zone, err := time.LoadLocation("America/New_York")
	if err != nil {
		t.Fatal(err)
	}
	conn := sandbox.Connect(t, sandbox.Database(t))
	for name, now := range map[string]time.Time{
		"spring": time.Date(2025, 3, 5, 0, 30, 0, 0, time.UTC), "autumn": time.Date(2025, 10, 30, 23, 30, 0, 0, time.UTC),
	} {
		table := outbox.Table{Schema: "public", Name: name}
		if _, err := conn.Exec(t.Context(), `CREATE TABLE `+name+` (id uuid, created_at timestamptz) PARTITION BY RANGE (created_at)`); err != nil {
			t.Fatal(err)
		}
		var want []string
		for day := range retention.AheadDays + 1 {
			want = append(want, "public."+name+now.AddDate(0, 0, day).Format("_p20060102"))
		}
		if got, _, err := retention.KeepAhead(t.Context(), conn, table, now.In(zone)); err != nil || !slices.Equal(got, want) {
			t.Errorf("created %v, want %v (%v)", got, want, err)
		}
	}
}

// Partitions that somebody else makes are left alone: one of ours would be in their way.
func TestPartitionsOfOthers(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	for bounds, days := range map[string]float64{
		"FOR VALUES FROM (now() - interval '1 day') TO (now() + interval '20 days')": 20,
		"FOR VALUES FROM (MINVALUE) TO (MAXVALUE)":                                   36500,
		"DEFAULT": 36500,
	} {
		conn, err := pgx.Connect(t.Context(), sandbox.Database(t))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close(t.Context())
		_, err = conn.Exec(t.Context(), `CREATE TABLE outbox (id uuid, created_at timestamptz) PARTITION BY RANGE (created_at); CREATE TABLE mine PARTITION OF outbox `+bounds)
		if err != nil {
			t.Fatal(err)
		}
		table, now := outbox.Table{Schema: "public", Name: "outbox"}, time.Now()
		if made, partitioned, err := retention.KeepAhead(t.Context(), conn, table, now); len(made) > 0 || !partitioned || err != nil {
			t.Errorf("%s: made %v, partitioned %t, %v", bounds, made, partitioned, err)
		}
		until, err := retention.Ahead(t.Context(), conn, table, now)
		if ahead := until.Sub(now).Hours() / 24; err != nil || ahead < days-1 || ahead > days+30 {
			t.Errorf("%s: %v days ahead, want %v (%v)", bounds, ahead, days, err)
		}
	}
}

// A table that is partitioned by day: made by the command, relayed, and emptied by the day, while writers go on.
func TestPartitionsByDay(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms, NoSlot: true, DDL: []string{"SELECT 1"}})
	out := w.MustDo("outbox", "create", "--partition-by=day")
	if !strings.Contains(out, "15 partitions made") {
		t.Error(out)
	}
	// All times count from the first partition's day, so neither the hour nor midnight during the test matters.
	today, err := time.Parse("20060102", strings.TrimPrefix(fixture.DayPartitions(t, w)[0], "outbox_p"))
	if err != nil {
		t.Fatal(err)
	}
	if out := w.MustDo("outbox", "create", "--partition-by=day"); strings.Contains(out, "made") && time.Since(today) < 24*time.Hour {
		t.Errorf("again on the same day: %s", out)
	}
	hoursSinceNoon := func(daysAgo int) int { return int(time.Since(today).Hours()) + 24*daysAgo - 12 }
	add := func(ago int) {
		day := today.AddDate(0, 0, -ago)
		w.Exec(fmt.Sprintf(`CREATE TABLE outbox_p%s PARTITION OF outbox FOR VALUES FROM ('%s') TO ('%s')`, day.Format("20060102"),
			day.Format(time.RFC3339), day.AddDate(0, 0, 1).Format(time.RFC3339)))
	}
	add(1)
	add(2)
	w.MustDo("slot", "create")
	relay := w.Start()
	fixture.Insert(w, 1, 1)
	w.WaitCount(1)
	add(3) // while it runs
	fixture.InsertOld(w, 2, 100, hoursSinceNoon(3))
	fixture.InsertOld(w, 101, 200, hoursSinceNoon(2))
	w.WaitCount(200)

	var slowest time.Duration
	var stop atomic.Bool
	var writers sync.WaitGroup
	conn := harness.Connect(t, w)
	if _, err := conn.Exec(t.Context(), `SET lock_timeout = '2s'`); err != nil { // an insert fails if prune blocks it
		t.Fatal(err)
	}
	written := 200
	writers.Go(func() {
		for !stop.Load() {
			began := time.Now()
			if _, err := conn.Exec(t.Context(), fixture.InsertSQL, fixture.EventID(written+1)); err != nil {
				t.Error(err)
				return
			}
			written++
			slowest = max(slowest, time.Since(began))
		}
	})
	out = w.MustDo("outbox", "prune", fmt.Sprintf("--older-than=%dh", hoursSinceNoon(2)+6))
	stop.Store(true)
	writers.Wait()
	if n := strings.Count(out, " dropped"); n != 1 || strings.Contains(out, "stays") {
		t.Error(out)
	}
	if tables, oldest := fixture.DayPartitions(t, w), "outbox_p"+today.AddDate(0, 0, -2).Format("20060102"); tables[0] != oldest {
		t.Errorf("partitions %v, want %s first", tables, oldest)
	}
	fixture.ExpectKept(t, w, append(fixture.EventIDs(1, 1), fixture.EventIDs(101, written)...)...)
	t.Logf("%d rows were written meanwhile, the slowest in %s", written-200, slowest)
	w.ExpectIDs(fixture.EventIDs(1, written))
	harness.Stopped(t, relay)
}

// What an earlier pass has left half done is finished: a partition that is half detached, and one that is detached and not
// dropped. One that somebody wrote into at the last moment is delivered first.
func TestPartitionsLeftOver(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, pg := range sandbox.Majors(t) {
		t.Run(fmt.Sprint(pg), func(t *testing.T) {
			t.Parallel()
			server := harness.PostgresOf(t, pg, nil)
			w := harness.New(t, harness.Config{Postgres: server, Stream: harness.Window100ms, NoSlot: true, DDL: []string{
				`CREATE TABLE outbox (id uuid, topic text NOT NULL, payload jsonb NOT NULL, created_at timestamptz NOT NULL DEFAULT now()) PARTITION BY RANGE (created_at)`,
				`CREATE TABLE old PARTITION OF outbox FOR VALUES FROM ('2020-01-01') TO ('2020-01-02')`,
				`CREATE TABLE older PARTITION OF outbox FOR VALUES FROM ('2019-01-01') TO ('2019-01-02')`,
				`CREATE TABLE half PARTITION OF outbox FOR VALUES FROM ('2018-01-01') TO ('2018-01-02')`,
				`CREATE TABLE now PARTITION OF outbox FOR VALUES FROM ('2021-01-01') TO (MAXVALUE)`,
			}})
			w.MustDo("slot", "create")
			for i, day := range []string{"2020-01-01", "2019-01-01", "2018-01-01"} {
				w.Exec(`INSERT INTO outbox (id, topic, payload, created_at) VALUES ($1, 'order.created', '{}', $2)`, fixture.EventID(i+1), day)
			}
			// No relay runs, and both partitions leave the table with what they have.
			w.Exec(`COMMENT ON TABLE old IS 'relay: detached from the outbox, to be dropped: public.outbox old'`)
			w.Exec(`ALTER TABLE outbox DETACH PARTITION old CONCURRENTLY`)
			fixture.HalfDetach(t, w, "half")
			if code, _, stderr := w.Do("outbox", "prune", "--older-than=24h", "--wait=0s"); code != 1 || !strings.Contains(stderr, "has not delivered") {
				t.Errorf("exit %d: %s", code, stderr)
			}
			w.Start()
			w.ExpectIDs(fixture.EventIDs(1, 3)) // of detached tables as well: the row was published when it was written
			out := w.MustDo("outbox", "prune", "--older-than=24h")
			for _, name := range []string{"old", "older", "half"} {
				if !strings.Contains(out, "partition public."+name+" dropped") {
					t.Errorf("%s stays: %s", name, out)
				}
			}
		})
	}
}

// A transaction that has looked at the table is in the way of a detach for longer than a lock is waited for: it is tried again.
func TestPartitionInUse(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms, NoSlot: true, DDL: []string{
		`CREATE TABLE outbox (id uuid, topic text NOT NULL, payload jsonb NOT NULL, created_at timestamptz NOT NULL DEFAULT now()) PARTITION BY RANGE (created_at)`,
		`CREATE TABLE old PARTITION OF outbox FOR VALUES FROM ('2020-01-01') TO ('2020-01-02')`,
	}})
	w.MustDo("slot", "create")
	w.Start()
	reader, err := harness.Connect(t, w).Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := reader.Exec(t.Context(), `SELECT count(*) FROM outbox`); err != nil {
		t.Fatal(err)
	}
	answer := make(chan string, 1)
	go func() {
		_, stdout, stderr := w.Do("outbox", "prune", "--older-than=24h")
		answer <- stdout + stderr
	}()
	sandbox.WaitFor(t, harness.Limit, "a second attempt", func() (again bool, err error) {
		err = w.Conn.QueryRow(t.Context(), `SELECT EXISTS (SELECT FROM pg_stat_activity
			WHERE datname = current_database() AND state = 'active' AND query LIKE 'ALTER TABLE%FINALIZE')`).Scan(&again)
		return again, err
	})
	if err := reader.Rollback(t.Context()); err != nil {
		t.Fatal(err)
	}
	if out := <-answer; !strings.Contains(out, "partition public.old dropped") {
		t.Error(out)
	}
}
