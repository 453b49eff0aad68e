package commands

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/health/checkup"
	"github.com/relay/relay/internal/sandbox"
)

// tableCheck returns doctor's finding about the constraint.
func (w *world) tableCheck() finding.Finding {
	w.t.Helper()
	var report checkup.DoctorReport
	if err := json.Unmarshal([]byte(w.must("doctor --json").stdout), &report); err != nil {
		w.t.Fatal(err)
	}
	for _, check := range report.Checks {
		if check.About == "table_check" {
			return check.Finding
		}
	}
	w.t.Fatalf("no table_check in %+v", report)
	return finding.Finding{}
}

func TestConstraintFollowsMaxPayload(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, flag := range map[string]string{"expression": "", "function": "--check-function"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			options := &server.Options{JetStream: true, MaxPayload: 64 << 10}
			broker := sandbox.NATSServer(t, options)
			w := newWorldOn(t, sandbox.Database(t), broker.ClientURL(), flag)
			admits := func(bytes int) bool {
				_, err := w.conn.Exec(t.Context(), `INSERT INTO outbox (id, topic, payload) VALUES (gen_random_uuid(), 'a', to_jsonb(repeat('x', $1)))`, bytes)
				return err == nil
			}
			paste := func(level finding.Level, text string) {
				t.Helper()
				found := w.tableCheck()
				if found.Level != level || !strings.Contains(found.Text, text) || strings.Contains(found.Fix, "FUNCTION") != (flag != "") {
					t.Fatalf("want %q: %+v", text, found)
				}
				w.exec(found.Fix)
				if after := w.tableCheck(); after.Level != finding.OK || after.Fix != "" {
					t.Fatalf("after the fix: %+v", after)
				}
			}
			const warning = "over the message limit of 64 KiB"
			if got := w.must("setup"); !strings.Contains(got.stderr, warning) {
				t.Errorf("setup with the default of outbox create: %+v", got)
			}
			paste(finding.Warn, warning)
			if admits(100 << 10) {
				t.Fatal("the table admits too much")
			}

			relay, _ := w.startRelay()
			w.insert(1)
			relay.waitFor(t, relay.log, "the first event is stored")
			raised := options.Clone()
			raised.MaxPayload = 256 << 10
			if err := broker.ReloadOptions(raised); err != nil {
				t.Fatal(err)
			}
			if got := w.must("setup"); strings.Contains(got.stderr, "table_unchecked") {
				t.Errorf("setup with a lower limit: %+v", got)
			}
			paste(finding.OK, "although a message may have 256 KiB")
			if !admits(100<<10) || admits(300<<10) {
				t.Fatal("the table does not have the new limit")
			}
			sandbox.WaitFor(t, 20*time.Second, "the running relay stores the large event", func() (bool, error) {
				if log := relay.log.String(); strings.Contains(log, "can never be stored") {
					t.Fatal(log)
				}
				return strings.Count(w.must("tail --no-follow").stdout, "\n") == 2, nil
			})
		})
	}
}

func TestSetupGivesANewTableTheLimitOfItsStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	w.must("slot drop --drop-publication")
	w.exec("DROP TABLE outbox")
	js := w.js()
	stream, err := js.Stream(t.Context(), w.stream)
	if err != nil {
		t.Fatal(err)
	}
	config := stream.CachedInfo().Config
	config.MaxMsgSize = 4096
	if _, err := js.UpdateStream(t.Context(), config); err != nil {
		t.Fatal(err)
	}
	if got := w.must("setup"); strings.Contains(got.stderr, "table_unchecked") {
		t.Errorf("%+v", got)
	}
	if found := w.tableCheck(); found.Level != finding.OK || found.Fix != "" {
		t.Errorf("%+v", found)
	}
}
