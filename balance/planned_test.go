package balance_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/internal/evidence/audit"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// The statement runs while the operator reads the plan of two events. All earlier snapshots have ended when it has.
func TestRepairAccountsForItsPlan(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const lock = `LOCK outbox; `
	serial := []string{`CREATE TABLE outbox (id bigserial PRIMARY KEY, topic text, payload jsonb)`}
	for name, c := range map[string]struct {
		ddl                   []string
		statement             string
		sent, vanished, named int
		unstorable            uint64
	}{
		"truncated":        {statement: `TRUNCATE outbox`, vanished: 2, named: 2},
		"one is deleted":   {statement: lock + `DELETE FROM outbox WHERE ctid = '(0,1)'`, sent: 1, vanished: 1, named: 1},
		"one is replaced":  {statement: lock + `UPDATE outbox SET id = gen_random_uuid() WHERE ctid = '(0,1)'`, sent: 2, vanished: 1, named: 1},
		"ids are no UUIDs": {ddl: serial, statement: `TRUNCATE outbox`, vanished: 2},
		"kept as poison":   {ddl: serial, statement: lock + `UPDATE outbox SET topic = 'a b' WHERE id = 1`, sent: 1, unstorable: 1},
		"rewritten":        {statement: `CLUSTER outbox USING outbox_pkey`, sent: 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, r := withMissingEvents(t, harness.Config{DDL: c.ddl})
			var before []string
			if err := w.Conn.QueryRow(t.Context(), `SELECT array_agg(id::text) FROM outbox`).Scan(&before); err != nil {
				t.Fatal(err)
			}
			migrate := sync.OnceFunc(func() {
				w.Exec(c.statement)
				w.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())`, w.Slot)
			})
			r.Agree = func(balance.Plan) (bool, error) {
				migrate()
				return true, nil
			}
			report, _, err := r.Run(sandbox.Patient(t))
			if err != nil {
				t.Fatal(err)
			}
			if w.Count() != c.sent || report.Vanished != uint64(c.vanished) || report.Count(balance.Unstorable) != c.unstorable {
				t.Errorf("%d events are stored, %d have vanished, and the others are %v", w.Count(), report.Vanished, report.Counts)
			}
			if want := c.sent == 2 && c.vanished == 0; report.Balanced() != want {
				t.Errorf("balanced: %t", report.Balanced())
			}
			wrong := func(id string) bool { return !slices.Contains(before, id) || slices.Contains(w.IDs(), id) }
			if len(report.VanishedIDs) != c.named || slices.ContainsFunc(report.VanishedIDs, wrong) {
				t.Errorf("%v are named, of %v", report.VanishedIDs, before)
			}
		})
	}
}

// A later attempt of the automatic repair can select fewer rows than the one that made the plan.
func TestUnselectedRowsHaveNotVanished(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	tomorrow := time.Now().Add(24 * time.Hour)
	for name, narrow := range map[string]reconcile.Selection{
		"by an index": reconcile.Unsent(rowset.Slice{From: tomorrow.UnixMicro(), To: rowset.Latest}),
		"by a scan":   reconcile.Everything(tomorrow),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, r := withMissingEvents(t, harness.Config{})
			run := func(s reconcile.Selection, do func(context.Context, *reconcile.Comparison) error) {
				if err := reconcile.Run(sandbox.Patient(t), w.Conn, w.NC, s, reconcile.Options{Config: r.Config.Config}, do); err != nil {
					t.Fatal(err)
				}
			}
			var planned reconcile.Planned
			defer planned.Close()
			run(reconcile.Everything(time.Time{}), func(ctx context.Context, c *reconcile.Comparison) error {
				return planned.Set(func(add func(rowset.Row)) error {
					return c.Each(ctx, func(v reconcile.Verdict) { add(v.Row) })
				})
			})
			var deleted []string
			const deleteOne = `WITH d AS (DELETE FROM public.outbox WHERE ctid = '(0,1)' RETURNING id) SELECT array_agg(id::text) FROM d`
			if err := w.Conn.QueryRow(t.Context(), deleteOne).Scan(&deleted); err != nil {
				t.Fatal(err)
			}
			for range 2 { // the second review finds nothing new
				run(narrow, func(ctx context.Context, c *reconcile.Comparison) error {
					_, err := planned.Review(ctx, c)
					return err
				})
				if got := planned.Vanished; got.Events != 1 || !slices.Equal(got.IDs, deleted) {
					t.Fatalf("%+v have vanished, want %v", got, deleted)
				}
			}
		})
	}
}

// The sweep after a repair's short path sends late events, and the table is truncated when it has read most of them.
func TestLateEventsThatVanishAreReported(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const read, unread = 10_000, 500 // progress is reported every 10 000 events
	w := harness.New(t, harness.Config{})
	skipEvents(w, read+unread)
	if err := audit.Owe(t.Context(), w.Conn, w.Slot, time.Now()); err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	heal := balance.Heal{Config: repairOf(t, w).Config, Timeout: harness.Limit, Log: slog.New(slog.NewTextHandler(&log, nil))}
	truncate := func(doing string, _, _ uint64) {
		if doing != "sending the missing events" {
			return
		}
		if _, err := w.Conn.Exec(t.Context(), `TRUNCATE outbox`); err != nil {
			t.Error(err)
		}
	}
	o := reconcile.Options{Config: heal.Config.Config, Peek: true, Progress: truncate}
	sent, left, err := heal.SendLate(sandbox.Patient(t), rowset.AllRows(), o)
	if err != nil || sent != read || left != 0 || w.Count() != read {
		t.Errorf("%d events are sent, %d stored and %d left: %v", sent, w.Count(), left, err)
	}
	if !strings.Contains(log.String(), "code=events_vanished events=500 ") {
		t.Errorf("the log:\n%s", &log)
	}
}

// After a rewrite every row is as new as the rewrite, and counts as pending until the slot has confirmed that.
func TestLateEventsFailWhileTheLeaderIsBehind(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w, r := withMissingEvents(t, harness.Config{})
	if err := audit.Owe(t.Context(), w.Conn, w.Slot, time.Now()); err != nil {
		t.Fatal(err)
	}
	w.Exec(`ALTER TABLE outbox ALTER topic TYPE varchar(200)`)
	heal := balance.Heal{Config: r.Config, Timeout: harness.Limit, Log: slog.New(slog.DiscardHandler)}
	o := reconcile.Options{Config: heal.Config.Config}
	if sent, left, err := heal.SendLate(sandbox.Patient(t), rowset.AllRows(), o); err == nil {
		t.Fatalf("%d events are sent and %d left, so the audit takes the others for delivered", sent, left)
	}
	catchUp := func(doing string, _, _ uint64) {
		if doing == "waiting for the relay" {
			w.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())`, w.Slot)
		}
	}
	o.Progress = catchUp
	o.Wait = sandbox.Stretch(harness.Limit)
	sent, left, err := heal.SendLate(sandbox.Patient(t), rowset.AllRows(), o)
	if err != nil || sent != 2 || left != 0 || w.Count() != 2 {
		t.Errorf("%d events are sent, %d stored and %d left: %v", sent, w.Count(), left, err)
	}
}

// Another process sends the planned events, and then their rows are removed.
func TestEventsWithReceiptsHaveNotVanished(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w, other := withMissingEvents(t, harness.Config{})
	var planned reconcile.Planned
	defer planned.Close()
	o := reconcile.Options{Config: other.Config.Config}
	o.Planned = &planned
	run := func(do func(context.Context, *reconcile.Comparison) error) {
		if err := reconcile.Run(sandbox.Patient(t), w.Conn, w.NC, reconcile.Unsent(rowset.Slice{From: 1, To: rowset.Latest}), o, do); err != nil {
			t.Fatal(err)
		}
	}
	run(func(ctx context.Context, c *reconcile.Comparison) error {
		if c.Rows.Len() != 2 {
			t.Errorf("%d rows are selected", c.Rows.Len())
		}
		return planned.Set(func(add func(rowset.Row)) error {
			return c.Each(ctx, func(v reconcile.Verdict) { add(v.Row) })
		})
	})
	other.Agree = func(balance.Plan) (bool, error) { return true, nil }
	if _, _, err := other.Run(sandbox.Patient(t)); err != nil || w.Count() != 2 {
		t.Fatalf("%d events are stored: %v", w.Count(), err)
	}
	w.Exec(`TRUNCATE public.outbox`)
	run(func(ctx context.Context, c *reconcile.Comparison) error {
		_, err := planned.Review(ctx, c)
		return err
	})
	if planned.Vanished.Events != 0 {
		t.Errorf("%+v have vanished", planned.Vanished)
	}
}

func TestSentLateEventsEndTheWarningOfRestarts(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w, r := withMissingEvents(t, harness.Config{})
	if err := audit.Owe(t.Context(), w.Conn, w.Slot, time.Now()); err != nil {
		t.Fatal(err)
	}
	if err := reconcile.SaveRestarts(t.Context(), w.Conn, w.Slot, "a job"); err != nil {
		t.Fatal(err)
	}
	heal := balance.Heal{Config: r.Config, Timeout: harness.Limit, Log: slog.New(slog.DiscardHandler)}
	o := reconcile.Options{Config: heal.Config.Config, Peek: true}
	if sent, _, err := heal.SendLate(sandbox.Patient(t), rowset.AllRows(), o); err != nil || sent != 2 {
		t.Fatalf("%d events are sent: %v", sent, err)
	}
	if s, err := reconcile.LoadSummary(t.Context(), w.Conn, w.Slot); err != nil || s == nil || s.Restarts != "" {
		t.Errorf("the summary is %+v: %v", s, err)
	}
}

// The repair gives way to a TRUNCATE, and is stopped before it has compared again.
func TestStoppedRepairNamesWhatItCouldNotAccountFor(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w, r := withMissingEvents(t, harness.Config{})
	var id string
	if err := w.Conn.QueryRow(t.Context(), `SELECT min(id::text) FROM outbox`).Scan(&id); err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	r.Log = slog.New(slog.NewTextHandler(&log, nil))
	ctx, cancel := context.WithCancel(sandbox.Patient(t))
	defer cancel()
	r.GaveWay = func(string) { cancel() }
	r.Agree = func(balance.Plan) (bool, error) {
		w.Exec(`TRUNCATE outbox`)
		return true, nil
	}
	if _, _, err := r.Run(ctx); err == nil {
		t.Error("the repair has succeeded")
	}
	if !strings.Contains(log.String(), "code=repair_failed events=2 ") || !strings.Contains(log.String(), id) {
		t.Errorf("the log:\n%s", &log)
	}
}

// Row-level security is enabled while the operator reads the plan.
func TestHiddenRowsHaveNotVanished(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w, r := withMissingEvents(t, harness.Config{})
	database, err := url.Parse(w.Database)
	if err != nil {
		t.Fatal(err)
	}
	role := sandbox.Name(t)
	w.Exec(fmt.Sprintf(`CREATE ROLE %q LOGIN REPLICATION PASSWORD 'secret' IN ROLE %q`, role, database.User.Username()))
	database.User = url.UserPassword(role, "secret")
	r.DatabaseURL = database.String()
	hide := sync.OnceFunc(func() { w.Exec(`ALTER TABLE outbox ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY`) })
	r.Agree = func(balance.Plan) (bool, error) {
		hide()
		return true, nil
	}
	report, _, err := r.Run(sandbox.Patient(t))
	if err != nil || report.Vanished != 0 || len(report.Uncompared) == 0 || report.Balanced() {
		t.Errorf("%+v: %v", report, err)
	}
}
