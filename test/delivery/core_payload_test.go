package delivery

import (
	"bytes"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// A json or jsonb payload reaches the stream as PostgreSQL prints it, byte for byte.
func TestJSONPayloadIsUnchanged(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	values := []string{
		`12345678901234567890`, `0.1000000000000000055511151231257827`, `1e400`, `-0`, `1.10`, `true`, `null`, `""`,
		`{"b":1,"a":2,"a":3}`, `{ "b" :1,` + "\n\t" + `"a":  [ ] }`, `"<&>"`, `"\u003c\u0026"`, `"😀"`, `"\ud83d\ude00"`,
		"\"a\u2028b\"", `"\"\\\/\b\f\n\r\t"`, `"é"`, `"` + strings.Repeat("x", 10_000) + `"`,
	}
	for _, kind := range []string{"json", "jsonb"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			w := harness.New(t, harness.Config{Stream: harness.Window100ms, DDL: []string{
				`CREATE TABLE outbox (id uuid PRIMARY KEY, topic text NOT NULL, payload ` + kind + ` NOT NULL)`,
			}})
			watch := w.Watch()
			defer watch.Stop()
			relay := w.Start()
			values := values
			if kind == "json" {
				values = append(values[:len(values):len(values)], `"\u0000"`) // jsonb refuses it
			}
			for i, value := range values {
				w.Exec(`INSERT INTO outbox VALUES ($1, 'order.created', $2::text::`+kind+`)`, fixture.EventID(i+1), value)
			}
			w.ExpectIDs(fixture.EventIDs(1, len(values)))
			for i, m := range w.Messages() {
				var want string
				if err := w.Conn.QueryRow(t.Context(), `SELECT payload::text FROM outbox WHERE id = $1`, fixture.EventID(i+1)).Scan(&want); err != nil {
					t.Fatal(err)
				}
				if m.Body != want {
					t.Errorf("%s arrives as %q, PostgreSQL has %q", values[i], m.Body, want)
				}
			}
			w.WaitConfirmed()
			harness.Stopped(t, relay)
			oneHolder(t, watch)
		})
	}
}

// A bytea payload reaches the stream byte for byte, whatever bytea_output is set to.
func TestByteaPayloadIsUnchanged(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	draw := sandbox.Random(t)
	random := make([]byte, 100_000)
	for i := range random {
		random[i] = byte(draw.Uint32())
	}
	payloads := [][]byte{{0x00, 0xff, 0x0a, 0x0d}, {}, random, []byte(`\x00`), []byte(`\\001'"`)}
	for _, output := range []string{"hex", "escape"} {
		t.Run(output, func(t *testing.T) {
			t.Parallel()
			w := harness.New(t, harness.Config{Stream: harness.Window100ms, DDL: []string{
				`CREATE TABLE outbox (id uuid PRIMARY KEY, topic text NOT NULL, payload bytea NOT NULL)`,
				`DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET bytea_output = ` + output + `', current_database()); END $$`,
			}})
			watch := w.Watch()
			defer watch.Stop()
			relay := w.Start()
			for i, payload := range payloads {
				w.Exec(`INSERT INTO outbox VALUES ($1, 'order.created', $2)`, fixture.EventID(i+1), payload)
			}
			w.ExpectIDs(fixture.EventIDs(1, len(payloads)))
			for i, m := range w.Messages() {
				if !bytes.Equal([]byte(m.Body), payloads[i]) {
					t.Errorf("payload %d of %d bytes arrives as %d bytes: %.40q", i, len(payloads[i]), len(m.Body), m.Body)
				}
			}
			w.WaitConfirmed()
			harness.Stopped(t, relay)
			oneHolder(t, watch)
		})
	}
}

// A session that is idle for several session timeouts stays open, logs no warning, and delivers the next event.
func TestIdleSessionStaysOpen(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	watch := w.Watch()
	defer watch.Stop()
	var updates atomic.Int32
	w.PGProxy.OnPg(func(m sandbox.PgMessage) sandbox.Action {
		if m.IsStatusUpdate() {
			updates.Add(1)
		}
		return sandbox.Forward
	})
	timeout := fixture.Unhurried(time.Second)
	relay := w.Start("--session-timeout=" + timeout.String())
	relay.WaitLog("to=publishing")
	began := time.Now()
	sandbox.WaitFor(t, harness.Limit, "status updates for several timeouts", func() (bool, error) {
		return updates.Load() >= 10 && time.Since(began) > 4*timeout, nil
	})
	fixture.Insert(w, 1, 1)
	w.WaitCount(1)
	w.ExpectIDs(fixture.EventIDs(1, 1))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
	if n := harness.Lines(relay.Log(), "level=ERROR"); n > 0 {
		t.Errorf("%d errors", n)
	}
	if n := warnings(relay); n > 0 {
		t.Errorf("%d warnings", n)
	}
	starts(t, w, 1)
	oneHolder(t, watch)
}
