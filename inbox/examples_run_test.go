package inbox_test

import (
	"bytes"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
)

// warns reports whether a log has a warning, other than of a late heartbeat, which a busy machine causes.
func warns(logged string) bool {
	for line := range strings.Lines(logged) {
		if strings.Contains(line, "WARN") && !strings.Contains(line, jetstream.ErrNoHeartbeat.Error()) {
			return true
		}
	}
	return false
}

// The examples work as they stand.
func TestExamples(t *testing.T) {
	url, server := sandbox.Database(t), sandbox.JetStream(t)
	t.Setenv("DATABASE_URL", url)
	t.Setenv("NATS_URL", server.URL())
	conn, err := pgx.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	if _, err := conn.Exec(t.Context(), inbox.DDL()+`CREATE TABLE shipments (order_id bigint); CREATE TABLE mails (text text); CREATE TABLE bills (text text)`); err != nil {
		t.Fatal(err)
	}
	nc, err := nats.Connect(server.URL(), nats.Timeout(sandbox.Patience))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	stream := jetstream.StreamConfig{Name: "OUTBOX", Subjects: []string{"outbox.>"}, MaxAge: 7 * 24 * time.Hour}
	if _, err := js.CreateStream(t.Context(), stream); err != nil {
		t.Fatal(err)
	}
	for i, payload := range []string{`{"id": 1}`, `{"id": 2}`, `{"id": "3"}`} {
		if _, err := js.Publish(t.Context(), "outbox.order.placed", []byte(payload), jetstream.WithMsgID(fmt.Sprint(i))); err != nil {
			t.Fatal(err)
		}
	}
	expect := func(table string, want int, polls ...func()) {
		t.Helper()
		sandbox.WaitFor(t, time.Minute, fmt.Sprint(want, " rows in ", table), func() (bool, error) {
			for _, poll := range polls {
				poll()
			}
			var n int
			err := conn.QueryRow(t.Context(), `SELECT count(*) FROM `+table).Scan(&n)
			return n == want, err
		})
	}
	expect("mails", 3, ExampleOnce) // a call takes only what it can handle in a second
	expect("bills", 3, ExampleOnceSQL)

	var logged bytes.Buffer
	log.SetOutput(&logged)         //nolint:forbidigo // the example uses slog's default logger, which writes there
	defer log.SetOutput(os.Stderr) //nolint:forbidigo // likewise
	done := make(chan struct{})
	go func() {
		defer close(done)
		ExampleRun()
	}()
	expect("shipments", 2)
	expect("inbox_dead", 1)
	if err := syscall.Kill(syscall.Getpid(), syscall.SIGINT); err != nil { // it listens by now
		t.Fatal(err)
	}
	<-done
	if warns(logged.String()) {
		t.Errorf("the example warns:\n%s", &logged)
	}
	ExampleRetry()
	expect("shipments WHERE order_id = 3", 1)
	expect("inbox_dead", 0)

	const tables = `CREATE TABLE bookings (account text, details text); CREATE TABLE search_index (document text);
		CREATE TABLE invoices (details text); CREATE TABLE confirmations (details text)`
	if _, err := conn.Exec(t.Context(), tables); err != nil {
		t.Fatal(err)
	}
	var services sync.WaitGroup
	for _, example := range []func(){ExampleServe_hold, ExampleServe_batches, ExampleServe_pruning, ExampleServe_withoutHistory} {
		services.Go(example)
	}
	expect("inbox_consumers WHERE durable = 'confirming'", 1)
	if _, err := js.Publish(t.Context(), "outbox.order.placed", []byte(`{"id": 4}`), jetstream.WithMsgID("3")); err != nil {
		t.Fatal(err)
	}
	for table, rows := range map[string]int{"bookings": 4, "search_index": 4, "invoices": 4, "confirmations": 1} {
		expect(table, rows)
	}
	expect("inbox_horizons WHERE consumer = 'invoicing' AND pruned_before IS NOT NULL", 1)
	if err := syscall.Kill(syscall.Getpid(), syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	services.Wait()
	if warns(logged.String()) {
		t.Errorf("an example of Serve warns:\n%s", &logged)
	}

	const age = `UPDATE processed_events SET processed_at = now() - make_interval(days => 8 + 2 * event_id::int) WHERE consumer = 'shipping'`
	if _, err := conn.Exec(t.Context(), age); err != nil {
		t.Fatal(err)
	}
	ExamplePrune()
	expect("processed_events WHERE consumer = 'shipping'", 2) // those of 8 and 10 days
}
