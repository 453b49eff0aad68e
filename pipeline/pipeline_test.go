package pipeline_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats-server/v2/server"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/pipeline"
	"github.com/relay/relay/stream"
	"github.com/relay/relay/test/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Run(m)) }

func TestNewNamesTheMistake(t *testing.T) {
	t.Parallel()
	for want, c := range map[string]pipeline.Config{
		"DatabaseURL":    {DatabaseURL: "postgres://u:secret%zz@/x"},
		`slot "A"`:       {Slot: "A"},
		`table "a.b.c"`:  {Tables: []string{"a.b.c"}},
		`layout "x"`:     {Layout: "x"},
		`column "x=y"`:   {Columns: []string{"x=y"}},
		`header "x"`:     {Headers: []string{"x"}},
		`template "x y"`: {Subject: "x y"},
		`stream "a.b"`:   {Stream: "a.b"},
		"retention":      {Retention: -1},
		"window":         {Window: -1},
		"Replicas, 6":    {Replicas: 6},
		"MaxBytes -1":    {MaxBytes: -1},
		"MaxAge 7ns":     {MaxAge: 7},
		"at least 100ms": {DuplicateWindow: -time.Minute},
		"than MaxAge":    {MaxAge: time.Minute, DuplicateWindow: time.Hour},
	} {
		if _, err := pipeline.New(c); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestSetupCreatesTheStreamWithItsLimits(t *testing.T) {
	t.Parallel()
	w := harness.New(t, harness.Config{DDL: []string{}, NoSlot: true})
	if err := w.JS.DeleteStream(t.Context(), w.StreamName); err != nil {
		t.Fatal(err)
	}
	p, err := pipeline.New(pipeline.Config{
		DatabaseURL: w.Database, NATS: stream.ConnConfig{URL: w.NC.ConnectedUrl()}, Slot: w.Slot, Stream: w.StreamName, Subject: w.Subject("{topic}"),
		MaxAge: time.Hour, MaxBytes: 1 << 20, DuplicateWindow: 5 * time.Minute,
	})
	if err == nil {
		err = p.Setup(sandbox.Patient(t))
	}
	if err != nil {
		t.Fatal(err)
	}
	if got := w.Stream().CachedInfo().Config; got.MaxAge != time.Hour || got.MaxBytes != 1<<20 || got.Duplicates != 5*time.Minute {
		t.Errorf("%+v", got)
	}
}

func TestNoInternalTypeIsExposed(t *testing.T) {
	t.Parallel()
	seen := map[reflect.Type]bool{}
	var visit func(reflect.Type)
	visit = func(of reflect.Type) {
		if seen[of] {
			return
		}
		if seen[of] = true; strings.Contains(of.PkgPath(), "relay/internal/") {
			t.Errorf("other modules cannot name %s", of)
		}
		switch of.Kind() {
		case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
			visit(of.Elem())
		case reflect.Struct:
			for field := range of.Fields() {
				if field.IsExported() {
					visit(field.Type)
				}
			}
		case reflect.Func:
			for _, part := range slices.AppendSeq(slices.Collect(of.Ins()), of.Outs()) {
				visit(part)
			}
		default:
		}
	}
	visit(reflect.TypeFor[pipeline.Config]())
	for method := range reflect.TypeFor[*pipeline.Pipeline]().Methods() {
		visit(method.Type)
	}
}

// The URL has no password, so each step also proves that its connections go through BeforeConnect.
func TestLifecycleWithRotatingCredentials(t *testing.T) {
	t.Parallel()
	ctx := sandbox.Patient(t)
	w := harness.New(t, harness.Config{DDL: []string{}, NoSlot: true})
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	var password atomic.Value
	password.Store("first")
	w.Exec("CREATE ROLE " + w.Slot + " LOGIN SUPERUSER PASSWORD 'first'")
	u, err := url.Parse(w.Database)
	check(err)
	u.User = url.User(w.Slot)
	config := pipeline.Config{
		DatabaseURL: u.String(), NATS: stream.ConnConfig{URL: sandbox.JetStream(t).URL()},
		Slot: w.Slot, Stream: w.StreamName, Subject: w.Subject("{topic}"), Log: sandbox.Logger(t),
		BeforeConnect: func(_ context.Context, c *pgx.ConnConfig) error {
			c.Password = password.Load().(string)
			return nil
		},
	}
	p, err := pipeline.New(config)
	check(err)
	check(p.Setup(ctx))
	run := func() (stop func()) {
		ctx, cancel := context.WithCancel(ctx)
		ended := make(chan error, 1)
		go func() { ended <- p.Run(ctx) }()
		return func() {
			cancel()
			check(<-ended)
		}
	}
	answers := func(path string, want int) {
		t.Helper()
		got := httptest.NewRecorder()
		if p.Handler().ServeHTTP(got, httptest.NewRequestWithContext(ctx, http.MethodGet, path, nil)); got.Code != want {
			t.Errorf("%s: %d, want %d", path, got.Code, want)
		}
	}
	const insert = `INSERT INTO outbox (topic, payload) VALUES ('x', '{}')`

	stop := run()
	w.Exec(insert)
	w.WaitCount(1)
	answers("/metrics", http.StatusOK)
	answers("/trace?id=1", http.StatusOK)
	if err := p.Run(ctx); !errors.Is(err, pipeline.ErrRunning) {
		t.Errorf("a second Run: %v", err)
	}
	w.Exec("ALTER ROLE " + w.Slot + " PASSWORD 'second'")
	password.Store("second")
	w.Exec("SELECT pg_terminate_backend(active_pid, 10000) FROM pg_replication_slots WHERE slot_name = $1", w.Slot)
	w.Exec(insert)
	w.WaitCount(2)
	sandbox.WaitFor(t, harness.Limit, "the new session confirms", func() (bool, error) {
		status, err := p.Status(ctx)
		check(err)
		return status.OK && status.Active, fmt.Errorf("%+v", status)
	})
	stop()
	answers("/livez", http.StatusServiceUnavailable)

	w.Exec(insert)
	sandbox.WaitFor(t, harness.Limit, "the slot is released", func() (bool, error) {
		_, err := w.Conn.Exec(ctx, "SELECT pg_drop_replication_slot($1)", w.Slot)
		return err == nil, err
	})
	if err := p.Setup(ctx); finding.Fix(err) != "relay repair" {
		t.Errorf("Setup without the slot: %v", err)
	}
	for i, dry := range []bool{true, false} {
		if report, err := p.Repair(ctx, pipeline.RepairOptions{DryRun: dry}); err != nil || report.Balanced() == dry || w.Count() != 2+i {
			t.Fatalf("dry run %t: %+v, %v", dry, report, err)
		}
	}

	defer run()()
	w.Exec("UPDATE outbox SET created_at = now() - interval '1 day'")
	config.Columns = []string{"id=topic"}
	other, err := pipeline.New(config)
	check(err)
	if _, err := other.Prune(ctx, pipeline.PruneOptions{OlderThan: time.Hour}); !errors.Is(err, pipeline.ErrSetupConflict) {
		t.Errorf("Prune with another id column: %v", err)
	}
	sandbox.WaitFor(t, harness.Limit, "the rows are pruned", func() (empty bool, err error) { // older transactions delay that
		_, err = p.Prune(ctx, pipeline.PruneOptions{OlderThan: time.Hour})
		check(err)
		err = w.Conn.QueryRow(ctx, "SELECT count(*) = 0 FROM outbox").Scan(&empty)
		return empty, err
	})
}

func TestRunRepairsALostSlot(t *testing.T) {
	t.Parallel()
	w := harness.New(t, harness.Config{})
	w.Exec(`INSERT INTO outbox (topic, payload, aggregate_id, sequence) VALUES ('x', '{}', 'a', 1), ('x', '{}', 'a', 2)`)
	w.Exec("SELECT pg_drop_replication_slot($1)", w.Slot)
	p, err := pipeline.New(pipeline.Config{
		DatabaseURL: w.Database, NATS: stream.ConnConfig{URL: sandbox.JetStream(t).URL()},
		Slot: w.Slot, Stream: w.StreamName, Subject: w.Subject("{topic}"), Log: sandbox.Logger(t), RepairLostSlot: true,
	})
	if err == nil {
		err = p.Setup(sandbox.Patient(t))
	}
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- p.Run(sandbox.Patient(t)) }()
	t.Cleanup(func() {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	w.WaitCount(2)
	for want, path := range map[string]string{
		`relay_slot_repairs_total{order="per_aggregate"} 1`: "/metrics",
		"relay_slot_repair_sent_events_total 2":             "/metrics",
		"events sent from the table: 2":                     "/",
	} {
		sandbox.WaitFor(t, harness.Limit, want, func() (bool, error) {
			got := httptest.NewRecorder()
			p.Handler().ServeHTTP(got, httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, nil))
			return strings.Contains(got.Body.String(), want), nil
		})
	}
}

func TestExampleDeliversItsEvent(t *testing.T) {
	broker := sandbox.NATSServer(t, &server.Options{JetStream: true})
	t.Setenv("DATABASE_URL", sandbox.Database(t)+"&connect_timeout=60") // the example's context has no patient limits
	t.Setenv("NATS_URL", broker.ClientURL())
	Example()
	if stored, err := broker.Jsz(nil); err != nil || stored.Messages != 1 {
		t.Errorf("the server has %+v, %v", stored, err)
	}
}
