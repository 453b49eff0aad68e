package test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/harness"
)

// twoPartitions has a stream that keeps no message. The next events go to the old partition, which is named half.
func twoPartitions(t *testing.T) *scene {
	t.Helper()
	s := newScene(t, harness.Config{Stream: asInterest, DDL: []string{
		`CREATE TABLE outbox (id uuid, topic text, payload jsonb, created_at timestamptz) PARTITION BY RANGE (created_at)`,
		`CREATE TABLE half PARTITION OF outbox FOR VALUES FROM (MINVALUE) TO (now() - interval '30 d')`,
		`CREATE TABLE young PARTITION OF outbox FOR VALUES FROM (now() - interval '1 d') TO (MAXVALUE)`,
	}})
	s.createdAt = "now() - interval '45 d'"
	return s
}

// partitionedScene has an old partition and a DEFAULT partition. The next events go to the old one.
func partitionedScene(t *testing.T) *scene {
	t.Helper()
	return partitionedSceneOn(t, sandbox.PG(t))
}

func partitionedSceneOn(t *testing.T, pg *sandbox.Postgres) *scene {
	t.Helper()
	s := newScene(t, harness.Config{Postgres: pg, DDL: []string{
		`CREATE TABLE outbox (id uuid, topic text NOT NULL, payload jsonb NOT NULL, created_at timestamptz, PRIMARY KEY (id, created_at))
			PARTITION BY RANGE (created_at)`,
		`CREATE TABLE old_month PARTITION OF outbox FOR VALUES FROM (now() - interval '60 d') TO (now() - interval '30 d')`,
		`CREATE TABLE rest PARTITION OF outbox DEFAULT`,
	}})
	s.createdAt = "now() - interval '45 d'"
	return s
}

const partitionedOutbox = `CREATE TABLE outbox (id uuid, topic text NOT NULL, payload jsonb NOT NULL,
	created_at timestamptz NOT NULL DEFAULT now(), PRIMARY KEY (id, created_at)) PARTITION BY RANGE (created_at);` + indexOnTime

// daysDDL creates relay's partitions of the outbox, from first to last days after today.
func daysDDL(t testing.TB, today time.Time, first, last int) (ddl string) {
	t.Helper()
	for day := first; day <= last; day++ {
		statements, err := outbox.PartitionDDL(outbox.Table{Schema: "public", Name: "outbox"}, today.UTC().AddDate(0, 0, day))
		if err != nil {
			t.Fatal(err)
		}
		ddl += strings.Join(statements, ";") + ";"
	}
	return ddl
}

// aboutPartitions returns what status or doctor says about partitions.
func (s *scene) aboutPartitions(command ...string) finding.List {
	s.t.Helper()
	_, stdout, stderr := s.Do(append(command, "--json")...)
	var report struct{ Checks, Reasons finding.List }
	if err := json.Unmarshal([]byte(stdout), &report); err != nil {
		s.t.Fatalf("%v: %s%s", err, stdout, stderr)
	}
	return slices.DeleteFunc(append(report.Checks, report.Reasons...), func(f finding.Finding) bool {
		return f.About != "partitions" || f.Code == finding.RowsMove // that is about duplicates
	})
}

// expectComplaints checks the levels and codes of what is not ok about partitions, and returns those findings.
func (s *scene) expectComplaints(want string, command ...string) finding.List {
	s.t.Helper()
	found, got := s.aboutPartitions(command...).From(finding.Unknown), ""
	for _, f := range found {
		got += fmt.Sprintf("%s %s, ", f.Level, f.Code)
	}
	if got = strings.TrimSuffix(got, ", "); got != want {
		s.t.Fatalf("relay %s: got %q, want %q: %v", command[0], got, want, found)
	}
	return found
}

// The ids of rows whose created_at is at.
const (
	randomID  = `gen_random_uuid()`
	orderedID = `(lpad(to_hex((date_part('epoch', at) * 1000)::bigint), 12, '0') || '7' || substr(gen_random_uuid()::text, 16))::uuid`
)

// fillDaySQL spreads small rows evenly over a day, and inserts those from first to last.
func fillDaySQL(day time.Time, id string, first, last, of int) string {
	return fmt.Sprintf(`INSERT INTO outbox (id, topic, payload, created_at) SELECT %s, 'a', to_jsonb(i), at
		FROM generate_series(%d, %d) i, LATERAL (SELECT '%s'::timestamptz + interval '24 h' * (i - 1) / %d) AS t (at)`,
		id, first, last, day.UTC().Format("2006-01-02 +00"), of)
}

// beforeDay returns the flag by which prune takes the partitions before a day.
func beforeDay(day time.Time) string {
	return fmt.Sprintf("--older-than=%dh", int(time.Since(day.Truncate(24*time.Hour)).Hours())-1)
}

// dayPartitions returns the names of the outbox's daily partitions, the oldest first.
func dayPartitions(t *testing.T, w *harness.World) []string {
	t.Helper()
	rows, _ := w.Conn.Query(t.Context(), `SELECT relname::text FROM pg_class WHERE relname LIKE 'outbox_p2%' AND relkind = 'r' ORDER BY 1`)
	names, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil || len(names) == 0 {
		t.Fatalf("partitions %v, %v", names, err)
	}
	return names
}

// halfDetach leaves a partition as a DETACH CONCURRENTLY of a pass leaves it that is interrupted while it waits for others.
func halfDetach(t *testing.T, w *harness.World, name string) {
	t.Helper()
	reader, err := connect(t, w).Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := reader.Exec(t.Context(), `SELECT count(*) FROM outbox`); err != nil {
		t.Fatal(err)
	}
	w.Exec(`COMMENT ON TABLE ` + name + ` IS 'relay: detached from the outbox, to be dropped'`)
	w.Exec(`SET lock_timeout = '100ms'`)
	if _, err := w.Conn.Exec(t.Context(), `ALTER TABLE outbox DETACH PARTITION `+name+` CONCURRENTLY`); err == nil {
		t.Fatal("it did not wait for the reader")
	}
	w.Exec(`RESET lock_timeout`)
	var pending bool
	if err := w.Conn.QueryRow(t.Context(), `SELECT inhdetachpending FROM pg_inherits WHERE inhrelid = $1::regclass`, name).Scan(&pending); err != nil || !pending {
		t.Fatalf("half detached: %t, %v", pending, err)
	}
	if err := reader.Rollback(t.Context()); err != nil {
		t.Fatal(err)
	}
}
