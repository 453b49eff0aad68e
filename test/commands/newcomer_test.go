package commands

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/health/checkup"
	"github.com/relay/relay/internal/sandbox"
)

// TestNewcomer walks the way of the manual, and asks for the status at each step.
func TestNewcomer(t *testing.T) {
	t.Parallel()
	stream := strings.ToUpper(sandbox.Name(t))
	env := []string{
		"DATABASE_URL=" + sandbox.Database(t), "NATS_URL=" + sandbox.JetStream(t).URL(), "RELAY_SLOT=" + sandbox.Name(t),
		"RELAY_STREAM=" + stream, "RELAY_SUBJECT=" + strings.ToLower(stream) + ".{topic}", "RELAY_RELAY=",
	}
	reasons := func(verdict string, code int, want ...string) {
		t.Helper()
		got := relay(t, env, "status --json")
		var report struct {
			Verdict string
			Reasons finding.List
		}
		if err := json.Unmarshal([]byte(got.stdout), &report); err != nil {
			t.Fatalf("%v: %+v", err, got)
		}
		var codes []string
		for _, r := range report.Reasons {
			if r.Code != finding.PendingUnknown { // depends on what other tests have written since the slot was made
				codes = append(codes, string(r.Code))
			}
		}
		slices.Sort(codes)
		if report.Verdict != verdict || got.code != code || !slices.Equal(codes, want) {
			t.Errorf("verdict %s, exit %d, reasons %v; want %s, %d, %v", report.Verdict, got.code, codes, verdict, code, want)
		}
	}
	step := func(args, want string) {
		t.Helper()
		if got := relay(t, env, args); got.code != exitOK || !strings.Contains(got.stdout, want) ||
			strings.Contains(got.stderr, "relay:") {
			t.Errorf("relay %s: %+v", args, got)
		}
	}
	reasons(checkup.VerdictBroken, exitVerdict, "publication_missing", "slot_missing", "stream_missing", "table_missing")
	if got := relay(t, env, "slot create"); got.code != exitFailed || !strings.Contains(got.stderr, "try: relay setup") {
		t.Errorf("a slot without a table: %+v", got)
	}
	step("outbox create", "created")
	step("outbox create", "exists")
	step("slot create", "created")
	step("slot create", "fit")
	step("stream create", "created")
	step("stream create", "exists and fits")
	step("slot list", "nobody")
	if got := relay(t, env, "stream create --replicas 3 --json"); got.code != exitFailed ||
		!strings.Contains(got.stdout, "replicas: is 1, want 3") {
		t.Errorf("a stream that differs: %+v", got)
	}
	reasons(checkup.VerdictBroken, exitVerdict, "lag_seconds_unknown", "no_leader")
	if got := relay(t, env, "status"); !regexp.MustCompile(`no leader.*BROKEN\n  pending`).MatchString(got.stdout) {
		t.Errorf("status: %+v", got)
	}
	step("slot drop --drop-publication", "dropped")
	if got := relay(t, env, "slot drop"); got.code != exitFailed || !strings.Contains(got.stderr, "does not exist") {
		t.Errorf("dropping nothing: %+v", got)
	}
}

// Status waits for nothing if both servers refuse the connection. Simulated time passes only in a wait for a timer.
func TestStatusWithoutServers(t *testing.T) {
	t.Parallel()
	var got result
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		got = relay(t, nowhere, "status --json --max-lag-seconds 1 --relay=") // the default port belongs to no test
		if waited := time.Since(start); waited > 0 {
			t.Errorf("it has waited for %s", waited)
		}
	})
	var report map[string]any
	if err := json.Unmarshal([]byte(got.stdout), &report); err != nil || got.code != exitFailed {
		t.Fatalf("%v: %+v", err, got)
	}
	keys := []string{"audit", "consumers", "lag", "last_error", "last_failure", "leader", "pending", "reasons", "slot", "stream", "sweep", "verdict"}
	for _, key := range keys {
		if _, ok := report[key]; !ok {
			t.Errorf("%s is missing in %s", key, got.stdout)
		}
	}
	if len(report) != len(keys) || report["slot"] != nil || report["stream"] != nil || report["verdict"] != checkup.VerdictBroken {
		t.Errorf("%s", got.stdout)
	}
	for _, code := range []finding.Code{finding.PostgresUnreachable, finding.NATSUnreachable} {
		if !strings.Contains(got.stdout, string(code)) {
			t.Errorf("no %s in %s", code, got.stdout)
		}
	}
}

// TestStatusOfALeader runs a relay and asks another process' questions about it.
func TestStatusOfALeader(t *testing.T) {
	t.Parallel()
	stream, database := strings.ToUpper(sandbox.Name(t)), sandbox.Database(t)
	env := []string{
		"DATABASE_URL=" + database, "NATS_URL=" + sandbox.JetStream(t).URL(), "RELAY_SLOT=" + sandbox.Name(t),
		"RELAY_STREAM=" + stream, "RELAY_SUBJECT=" + strings.ToLower(stream) + ".{topic}", "RELAY_RELAY=",
	}
	for _, args := range []string{"outbox create", "slot create", "stream create"} {
		if got := relay(t, env, args); got.code != exitOK {
			t.Fatalf("relay %s: %+v", args, got)
		}
	}
	ctx, cancel := context.WithCancelCause(sandbox.Patient(t))
	ended := make(chan int, 1)
	var log bytes.Buffer
	go func() { ended <- app.Run(ctx, []string{"relay", "run", "--listen="}, &bytes.Buffer{}, &log, env) }()

	conn, err := pgx.Connect(t.Context(), database)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close(context.WithoutCancel(t.Context())) }()
	if _, err := conn.Exec(t.Context(),
		`INSERT INTO outbox (id, topic, payload) VALUES (gen_random_uuid(), 'order.created', '{}')`); err != nil {
		t.Fatal(err)
	}
	var got result
	var report checkup.StatusReport
	sandbox.WaitFor(t, 30*time.Second, "a status that is well", func() (bool, error) {
		got, report = relay(t, env, "status --json --max-lag-seconds 5 --max-lag-bytes 1GiB"), checkup.StatusReport{}
		if err := json.Unmarshal([]byte(got.stdout), &report); err != nil {
			return false, err
		}
		known := report.Pending.Events != nil && report.Lag.Seconds != nil && *report.Lag.Seconds == 0 // not while other tests' WAL is unconfirmed
		return got.code == exitOK && report.Stream.Messages == 1 && known, errors.New(got.stdout)
	})
	if report.Verdict != checkup.VerdictOK || report.Leader == nil || !report.Slot.Active || *report.Lag.Bytes < 0 ||
		*report.Pending.Events != 0 || report.Stream.LastStoredAt == nil {
		t.Errorf("%s", got.stdout)
	}
	if got := relay(t, env, "status", catchUp); !regexp.MustCompile(`leading for .* \(walsender \d+ for .*\) +OK\n`).MatchString(got.stdout) {
		t.Errorf("%+v", got)
	}
	if got := relay(t, env, "slot drop"); got.code != exitFailed || !strings.Contains(got.stderr, "in use") {
		t.Errorf("dropping a slot that is held: %+v", got)
	}
	cancel(errors.New("the test is over"))
	if code := <-ended; code != exitOK {
		t.Errorf("exit %d, log:\n%s", code, log.String())
	}
}

// Slots of all databases have one namespace, so the second database of a server finds relay's name taken. The line that
// is printed then makes a slot with another name: relay setup, or relay repair where a relay has served the table.
func TestSlotOfAnotherDatabase(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	name, nats := sandbox.Name(t), sandbox.JetStream(t).URL()
	place := func() (database string, run func(line string) result) {
		database, stream := sandbox.Database(t), sandbox.Name(t)
		return database, func(line string) result {
			return relay(t, []string{
				"DATABASE_URL=" + database, "NATS_URL=" + nats, "RELAY_SLOT=" + name, "RELAY_STREAM=" + stream, "RELAY_SUBJECT=" + stream + ".{topic}",
			}, line)
		}
	}
	_, first := place()
	if got := first("setup"); got.code != exitOK {
		t.Fatalf("%+v", got)
	}
	follow := func(run func(string) result, flags, want string) {
		t.Helper()
		got := run("setup" + flags)
		_, line, _ := strings.Cut(got.stderr, "try: relay ")
		if line, _, _ = strings.Cut(line, "\n"); got.code != exitFailed || !strings.HasPrefix(line, want+" --slot ") {
			t.Fatalf("want relay %s: %+v", want, got)
		}
		if want == "repair" {
			line += " --yes"
		}
		if got := run(line); got.code != exitOK || !strings.Contains(got.stdout, "next: relay run --slot ") {
			t.Errorf("relay %s: %+v", line, got)
		}
	}
	second, run := place()
	follow(run, "", "setup")
	if _, err := superuser(t, second).Exec(t.Context(),
		`SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE database = current_database()`); err != nil {
		t.Fatal(err)
	}
	_, flag, _ := strings.Cut(run("setup").stderr, "give the right name:")
	follow(run, strings.TrimRight(flag, "\n"), "repair")
}
