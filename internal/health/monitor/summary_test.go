package monitor

import (
	"bytes"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/publisher"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/slot"
)

// A leader says one line a minute, a standby none.
func TestSummary(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer // synctest.Wait orders the accesses
		unconfirmed, held := int64(10), int64(4096)
		var present atomic.Pointer[pump.Status]
		status := pump.Status{State: pump.StateStandby}
		present.Store(&status)
		s := &summary{log: slog.New(slog.NewTextHandler(&out, nil)), at: time.Now()}
		stop := every(t.Context(), summaryEvery, func(now time.Time) { s.tell(*present.Load(), now) })
		minutes := func(n int) {
			for range n {
				time.Sleep(summaryEvery) //nolint:forbidigo // the bubble's clock
				synctest.Wait()
			}
		}
		minutes(10)
		if out.String() != "" {
			t.Errorf("a standby says:\n%s", out.String())
		}
		leading := pump.Status{
			State: pump.StatePublishing, CaughtUp: true, Counts: publisher.Counts{
				Published: 90,
				Skipped:   2,
			}, Confirmed: pglogrepl.LSN(0x1A2B),
			Slot: &slot.Slot{UnconfirmedBytes: &unconfirmed, RetainedBytes: &held},
		}
		present.Store(&leading)
		minutes(1)
		minutes(1) // nothing more was stored
		paused := leading
		paused.State, paused.Events, paused.WaitingFor, paused.Oldest = pump.StateResuming, 5, "nats:\nno servers", time.Now().Add(-time.Minute)
		present.Store(&paused)
		minutes(1)
		stop()
		minutes(2)
		lines := strings.Split(strings.TrimSpace(out.String()), "\n")
		wants := []string{
			"msg=summary state=publishing stored=90 per_second=1.5 events_waiting=0 found_in_stream=2 lag_seconds=0 confirmed_lsn=0/1A2B wal_unconfirmed_bytes=10 wal_held_bytes=4096",
			"msg=summary state=publishing stored=0 per_second=0 events_waiting=0 lag_seconds=0 confirmed_lsn=0/1A2B wal_unconfirmed_bytes=10 wal_held_bytes=4096",
			`msg=summary state=resuming stored=0 per_second=0 events_waiting=5 lag_seconds=120 waiting_for="nats:; no servers" confirmed_lsn=0/1A2B wal_unconfirmed_bytes=10 wal_held_bytes=4096`,
		}
		if len(lines) != len(wants) {
			t.Fatalf("%d lines:\n%s", len(lines), out.String())
		}
		for i, want := range wants {
			if !strings.HasSuffix(lines[i], want) {
				t.Errorf("line %d:\n%s\nwant\n%s", i, lines[i], want)
			}
		}
	})
}

// A relay that is paused warns of the slot while there is time, and does not repeat itself each minute.
func TestSlotDangerIsLogged(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	s := &summary{log: slog.New(slog.NewTextHandler(&out, nil))}
	warnings := func(status pump.Status, level finding.Level, minutes int) int {
		out.Reset()
		for range minutes {
			s.warn(status, danger{Finding: finding.Finding{Level: level, Code: finding.SlotDanger, Text: "The slot is lost in about 3 h at this rate."}})
		}
		return strings.Count(out.String(), "code=slot_danger")
	}
	paused := pump.Status{State: pump.StateResuming, WaitingFor: "the stream is full"}
	for _, test := range []struct {
		name    string
		status  pump.Status
		level   finding.Level
		minutes int
		want    int
	}{
		{"no danger", paused, finding.OK, 5, 0},
		{"some hours are left", paused, finding.Warn, 15, 2},
		{"less than an hour is left", paused, finding.Fail, 5, 1},
		{"a calm standby", pump.Status{State: pump.StateStandby}, finding.Fail, 20, 0},
	} {
		if got := warnings(test.status, test.level, test.minutes); got != test.want {
			t.Errorf("%s: %d warnings, want %d: %s", test.name, got, test.want, out.String())
		}
	}
}

// A consumer that stands still is in the log at once, and then each hour.
func TestStuckConsumerIsLogged(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	s := &summary{log: slog.New(slog.NewTextHandler(&out, nil))}
	for _, test := range []struct {
		name                 string
		stuck, minutes, want int
	}{
		{"none", 0, 5, 0},
		{"one", 1, 61, 2},
		{"one more", 2, 5, 2},
		{"one again", 1, 5, 0},
		{"none again", 0, 1, 0},
		{"a new one", 1, 1, 1},
	} {
		out.Reset()
		for range test.minutes {
			var stuck finding.List
			for range test.stuck {
				stuck.Add(finding.Warn, "consumer billing", finding.ConsumerStuck, "see the log of its service", "consumer billing has acked nothing")
			}
			s.warnOfConsumers(stuck)
		}
		if got := strings.Count(out.String(), "code=consumer_stuck"); got != test.want {
			t.Errorf("%s: %d warnings, want %d: %s", test.name, got, test.want, out.String())
		}
	}
}
