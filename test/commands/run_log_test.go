package commands

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// The last line of a relay says why it ends, in the form of its log.
func TestLastWord(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	w.must("slot drop")
	got := relay(t, w.env, "run --listen= --log-format=json")
	lines := strings.Split(strings.TrimSpace(got.stderr), "\n")
	var last struct {
		Level, Reason, Fix, Runbook string
		ExitCode                    int `json:"exit_code"`
	}
	for _, line := range lines {
		if err := json.Unmarshal([]byte(line), &last); err != nil {
			t.Errorf("no JSON: %s", line)
		}
	}
	if got.code != exitSlot || last.ExitCode != exitSlot || last.Level != "ERROR" ||
		!strings.Contains(last.Reason, "does not exist") ||
		!strings.HasPrefix(last.Fix, "relay repair") || last.Runbook == "" {
		t.Errorf("exit %d: %s", got.code, lines[len(lines)-1])
	}
	if got := relay(t, w.env, "run --listen="); got.code != exitSlot ||
		!strings.HasSuffix(got.stderr, "\n  see: relay explain slot_missing\n") {
		t.Errorf("%+v", got)
	}
}

// Whoever watches a relay reads what it does and what helps, and the same advice not each time.
func TestLogForPeople(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	nc, err := nats.Connect(sandbox.JetStream(t).URL(), nats.Timeout(sandbox.Patience))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	stream, err := js.Stream(t.Context(), w.stream)
	if err != nil {
		t.Fatal(err)
	}
	full := stream.CachedInfo().Config
	full.MaxMsgs = 1
	if _, err := js.UpdateStream(t.Context(), full); err != nil {
		t.Fatal(err)
	}
	relay := w.start("run", "--listen=", "--log-format=people")
	w.insert(1)
	relay.waitFor(t, relay.log, "INFO  the first event is stored  event_id=")
	w.insert(1)
	const paused = "WARN  publishing is paused, trying again: "
	sandbox.WaitFor(t, 20*time.Second, "relay tries again and again", func() (bool, error) {
		return strings.Count(relay.log.String(), paused) >= 4, errors.New(relay.log.String())
	})
	log := relay.log.String()
	_, below, _ := strings.Cut(log, paused)
	lines := strings.Split(below, "\n")
	if !strings.Contains(lines[0], "maximum messages exceeded") || strings.Contains(log, "backoff") ||
		!strings.HasPrefix(lines[1], "               make room") || lines[2] != "               see: relay explain refused" ||
		strings.Count(log, "make room") != 1 || strings.Count(log, "see: ") != 1 {
		t.Errorf("the log for people:\n%s", log)
	}
}
