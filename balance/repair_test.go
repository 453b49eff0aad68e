package balance_test

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
	"github.com/relay/relay/test/harness"
)

func repairOf(t *testing.T, w *harness.World) balance.Repair {
	t.Helper()
	subject, err := outbox.ParseTemplate(w.Subject("{topic}"))
	if err != nil {
		t.Fatal(err)
	}
	return balance.Repair{
		Config: balance.Config{Wait: harness.Limit, Config: servers.Config{
			DatabaseURL: w.Database, NATS: stream.ConnConfig{URL: w.NC.ConnectedUrl()}, Stream: w.StreamName, Subject: subject,
			Slot: slot.Config{
				Slot: w.Slot, Publication: w.Publication, Tables: []outbox.Table{{Schema: "public", Name: "outbox"}},
				Layout: outbox.Layout{Subject: subject},
			},
		}},
		Agree: func(balance.Plan) (bool, error) { return true, nil }, Paused: func(string) {}, Log: slog.New(slog.DiscardHandler),
	}
}

func recreateStream(t *testing.T, w *harness.World) {
	t.Helper()
	config := w.Stream().CachedInfo().Config
	if err := w.JS.DeleteStream(t.Context(), w.StreamName); err != nil {
		t.Fatal(err)
	}
	if _, err := w.JS.CreateStream(t.Context(), config); err != nil {
		t.Fatal(err)
	}
}

// The new stream is as long as the old one, so only its creation time shows that the comparison is void.
func TestRepairStopsIfTheStreamWasRecreated(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{DDL: []string{`CREATE TABLE outbox (id int PRIMARY KEY, topic text, payload text)`}})
	w.Exec(`INSERT INTO outbox SELECT i, 'x', 'body' FROM generate_series(1, 3) i`)
	w.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_insert_lsn())`, w.Slot)
	publish := func(id string) {
		if _, err := w.JS.Publish(t.Context(), w.Subject("x"), []byte("body"), jetstream.WithMsgID(id)); err != nil {
			t.Fatal(err)
		}
	}
	publish("1")
	r := repairOf(t, w)
	r.Agree = func(balance.Plan) (bool, error) {
		recreateStream(t, w)
		publish("2")
		return true, nil
	}
	if _, _, err := r.Run(sandbox.Patient(t)); !errors.As(err, new(*balance.StoppedError)) || !strings.Contains(err.Error(), "recreated") {
		t.Errorf("the repair ended with %v", err)
	}
	w.ExpectIDs([]string{"2"})
	w.MustDo("repair", "--yes")
	w.ExpectIDs([]string{"2", "1", "3"})
}

// Without the gap, the slot rule would vouch for the rows that were not compared.
func TestRepairOfRecentRowsLeavesAGap(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{})
	w.Exec(`INSERT INTO outbox (topic, payload, created_at) VALUES ('x', '{}', now() - interval '2 days'), ('x', '{}', now())`)
	w.MustDo("slot", "drop", "--force")
	r := repairOf(t, w)
	r.Since = time.Now().Add(-24 * time.Hour)
	if _, _, err := r.Run(sandbox.Patient(t)); err != nil || w.Count() != 1 {
		t.Fatalf("%d messages, %v", w.Count(), err)
	}
	if s, err := slot.Inspect(t.Context(), w.Conn, r.Slot); err != nil || s.Gap(r.Slot) == "" {
		t.Errorf("an event is missing, and the slot has no gap: %v", err)
	}
}

// The first of three messages is gone before the stream is deleted. The others are lost with it.
func TestDeletingAStreamIsNoExpiry(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, limit := range map[string]func(*jetstream.StreamConfig){
		"work queue":        func(c *jetstream.StreamConfig) { c.Retention = jetstream.WorkQueuePolicy },
		"per-subject limit": func(c *jetstream.StreamConfig) { c.MaxMsgsPerSubject = 100 },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := harness.New(t, harness.Config{Stream: limit})
			w.Exec(`INSERT INTO outbox (topic, payload, created_at) SELECT 'x', '{}', now() - interval '2 days' FROM generate_series(1, 3)`)
			w.MustDo("slot", "drop", "--force")
			w.MustDo("repair", "--yes")
			if err := w.Stream().DeleteMsg(t.Context(), 1); err != nil {
				t.Fatal(err)
			}
			w.MustDo("repair", "--yes") // observes the stream, as the audit does
			recreateStream(t, w)
			expect(t, counts(t, w, 3), map[string]int{"table_rows": 3, "expired": 1, "unknown": 2})

			_, out, errs := w.Do("outbox", "prune", "--older-than=1h", "--wait=1ms") // without a leader it may report pending rows
			var left int
			if err := w.Conn.QueryRow(t.Context(), `SELECT count(*) FROM outbox`).Scan(&left); err != nil || left != 2 {
				t.Errorf("prune left %d rows, want 2: %v\n%s%s", left, err, out, errs)
			}
		})
	}
}

func TestSettledSQLReleasesEarlierRows(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{NoSlot: true})
	w.Exec(`INSERT INTO outbox (id, topic, payload, created_at)
		SELECT gen_random_uuid(), 'old', '{}', now() - interval '2 days' FROM generate_series(1, 3)`)
	w.MustDo("slot", "create")
	w.Start()
	w.WaitConfirmed()
	report, _, err := repairOf(t, w).Run(sandbox.Patient(t))
	if err != nil {
		t.Fatal(err)
	}
	statement := report.SettledSQL
	prune := func() string { return w.MustDo("outbox", "prune", "--older-than=1d") }
	if out := prune(); statement == "" || !strings.HasPrefix(out, "0 rows") {
		t.Fatalf("statement %q; before it: %s", statement, out)
	}
	w.Exec(statement)
	if out := prune(); !strings.HasPrefix(out, "3 rows") || w.Count() != 0 {
		t.Errorf("%d messages; after the statement: %s", w.Count(), out)
	}
}
