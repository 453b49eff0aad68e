package test

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// TestUpgrade builds each release that test/compat has recorded, and upgrades from it.
func TestUpgrade(t *testing.T) {
	sandbox.Long(t)
	t.Parallel()
	records, err := filepath.Glob("compat/testdata/*.txt")
	if err != nil || len(records) == 0 {
		t.Fatalf("no release is recorded: %v", err)
	}
	present := buildPrograms(t, "..")
	for _, record := range records {
		release := strings.TrimSuffix(filepath.Base(record), ".txt")
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			if slices.Contains([]string{"973987c", "4954b2c", "3caa683"}, release) {
				sandbox.Full(t) // 0.9.0 to 0.11.0 store the same format as 0.12.0
			}
			old := buildPrograms(t, sourceOf(t, release))
			for name, stream := range map[string]func(*jetstream.StreamConfig){"in batches": batched, "one by one": window100ms} {
				t.Run(name, func(t *testing.T) {
					t.Parallel()
					if name == "one by one" || isIntermediate(release) {
						sandbox.Full(t)
					}
					upgradeAndBack(t, oldWorld(t, old.relay, stream), old.relay)
				})
			}
			t.Run("data", func(t *testing.T) {
				t.Parallel()
				inheritsData(t, old, present)
			})
			if release != "e240eea" && release != "88005e4" { // those have no ledger
				t.Run("evidence", func(t *testing.T) {
					t.Parallel()
					inheritsEvidence(t, release, old.relay)
				})
			}
			if release == "da115ac" { // the only one whose expiry damages the ledger
				t.Run("aged", func(t *testing.T) {
					t.Parallel()
					inheritsAgedLedger(t, old.relay)
				})
			}
			// Those count a sweep's rows, and mark the partitions of a job.
			if slices.Contains([]string{"ab73fee", "e42558d", "973987c", "4954b2c", "3caa683", "57b2d81"}, release) {
				t.Run("sweep", func(t *testing.T) {
					t.Parallel()
					fullIfRepeated(t, release)
					inheritsSweep(t, old.relay)
				})
				t.Run("partitions", func(t *testing.T) {
					t.Parallel()
					fullIfRepeated(t, release)
					inheritsPartitions(t, old.relay)
				})
			}
			// Their manual repair notes its rows in doubt.
			if slices.Contains([]string{"e42558d", "973987c", "4954b2c", "3caa683", "57b2d81"}, release) {
				t.Run("repair", func(t *testing.T) {
					t.Parallel()
					fullIfRepeated(t, release)
					inheritsInterruptedRepair(t, old.relay)
				})
			}
			if release == "be3f051" { // the last without Config.Hold
				t.Run("hold", func(t *testing.T) {
					t.Parallel()
					holdAndBack(t, old)
				})
			}
		})
	}
}

// isIntermediate reports whether a release is one of 0.2.0 to 0.11.0. Only the full run lets it lead in turns with
// today's relay.
func isIntermediate(release string) bool {
	return slices.Contains([]string{
		"88005e4", "be3f051", "da115ac", "d06f5ec", "a2279ad", "ab73fee", "e42558d", "973987c", "4954b2c", "3caa683",
	}, release)
}

// fullIfRepeated leaves a case of 0.8.0 to the full run, because 0.12.0 has the same case in every long run.
func fullIfRepeated(t *testing.T, release string) {
	t.Helper()
	if release == "e42558d" {
		sandbox.Full(t)
	}
}

// Relays of two versions lead in turns, under load. Every event is stored once and in order, and the stream does not tell
// which of them has sent it.
func upgradeAndBack(t *testing.T, w *harness.World, old string) {
	w.Exec(`ALTER TABLE outbox ALTER aggregate_id SET DEFAULT 'order-1', ALTER sequence SET DEFAULT 1,
		ALTER headers SET DEFAULT '{"traceparent": "00-01-02-03"}'`)
	watch := w.Watch()
	defer watch.Stop()
	start := func(turn int) *harness.Relay {
		return w.StartProgram([]string{old, ""}[turn%2], "run", "--log-level=debug", "--listen=")
	}
	leader := start(0)
	leads(t, leader)
	last, writer := 0, connect(t, w)
	halt := repeat(20*time.Millisecond, func() {
		next := last + 1 + last%10 // transactions of up to 10 events
		if _, err := writer.Exec(t.Context(), insertAtOnceSQL, last+1, next); err != nil {
			t.Error(err)
		}
		last = next
	})
	defer halt()
	crashed := func(_ *testing.T, r *harness.Relay) { r.Crash() }
	for turn, end := range []func(*testing.T, *harness.Relay){crashed, crashed, stopped, stopped, crashed, crashed} {
		standby := start(turn + 1)
		standby.WaitLog("standing by")
		w.WaitCount(w.Count() + 100)
		from, began := w.Count(), time.Now()
		end(t, leader)
		leads(t, standby)
		took := time.Since(began)
		w.WaitCount(from + 100)
		t.Logf("turn %d: the standby led after %s, the event that waited longest was stored after %s", turn+1,
			took.Round(time.Millisecond), longestWait(t, w, from).Round(time.Millisecond))
		leader = standby
	}
	halt()
	w.MustDo("verify")
	stopped(t, leader)
	messages := w.Messages()
	expectMessages(t, eventIDs(1, last), messages)
	numbers := regexp.MustCompile(`[0-9A-Fa-f.]+`)
	for _, m := range messages {
		for name, first := range messages[0].Header { // of the old version
			want, got := numbers.ReplaceAllString(fmt.Sprint(first), "0"), numbers.ReplaceAllString(fmt.Sprint(m.Header[name]), "0")
			if got != want {
				t.Fatalf("message %d has the header %s: %s, the first one %s", m.Sequence, name, m.Header[name], first)
			}
		}
	}
}
