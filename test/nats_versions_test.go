package test

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// The commands and a kill on each supported version of NATS.
func TestNATSVersions(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, binary := range append(sandbox.NATSBinaries(), "") {
		t.Run(natsName(binary), func(t *testing.T) {
			t.Parallel()
			broker, err := sandbox.StartNATSProcess(t.Context(), sandbox.NATSConfig{Binary: binary})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { broker.Close() })
			s := newScene(t, harness.Config{NATSURL: broker.URL(), NATSAddr: broker.Addr(), NoSlot: true})
			s.must(s.JS.DeleteStream(t.Context(), s.StreamName))
			s.MustDo("stream", "create", "--duplicate-window=100ms")
			s.MustDo("setup")
			release := s.NC.ConnectedServerVersion()
			says(t, "doctor", s.MustDo("doctor", "--json"), "nats-server "+release+map[string]string{
				"2.10": "; pinned consumers need 2.11", "2.11": "; atomic batches need 2.12", "2.12": "; fast-ingest batches need 2.14",
			}[release[:4]])

			s.killBeforeConfirm(30)
			s.ExpectIDs(eventIDs(1, 31))
			says(t, "tail", s.MustDo("tail", "--since=1", "--no-follow", "--json"), eventID(1), eventID(31))
			s.MustDo("trace", eventID(7))
			s.repairs(0)
			s.stop()

			s.editBetweenRestarts(broker)
			s.must(s.Stream().DeleteMsg(t.Context(), 25))
			s.expect(3, reply{"missing": 1}, "verify")
			s.repairs(1)
			s.expect(0, reply{"rows_missing": 0}, s.pruneAll()...)
			expectKept(t, s.World)
		})
	}
}

// The subject fence needs 2.11, and its atomic batches 2.12.
func TestSubjectFenceOnOlderNATS(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, binary := range sandbox.NATSBinaries() {
		release := natsRelease(t, binary)
		if strings.Contains(release, "v2.10.") {
			continue
		}
		t.Run(natsName(binary), func(t *testing.T) {
			t.Parallel()
			broker, err := sandbox.StartNATSProcess(t.Context(), sandbox.NATSConfig{Binary: binary})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { broker.Close() })
			s := newScene(t, harness.Config{NATSURL: broker.URL(), NATSAddr: broker.Addr(), Stream: func(c *jetstream.StreamConfig) {
				c.AllowAtomicPublish = !strings.Contains(release, "v2.11.")
			}})
			defer repeat(10*time.Millisecond, func() { _ = s.NC.Publish(s.Subject("foreign"), nil) })()
			flags := []string{"--fence=subject", "--subject=" + s.Subject("own.{topic}")}
			s.deliverUnrecorded(30, flags...)
			s.relay.Crash()
			s.stop()
			s.deliverUnrecorded(30, flags...)

			var ids []string
			for _, m := range s.Messages() {
				if m.ID != "" {
					ids = append(ids, m.ID)
				}
			}
			s.must(harness.Difference(eventIDs(1, 60), ids))
			says(t, "relay run", s.relay.Log(), "fence=subject")
		})
	}
}

func natsRelease(t *testing.T, binary string) string {
	t.Helper()
	release, err := sandbox.NATSRelease(t.Context(), binary)
	if err != nil {
		t.Fatal(err)
	}
	return release
}

// natsBinariesOf returns the older servers whose version begins with a prefix.
func natsBinariesOf(t *testing.T, prefix string) []string {
	t.Helper()
	return slices.DeleteFunc(sandbox.NATSBinaries(), func(binary string) bool {
		return !strings.Contains(natsRelease(t, binary), prefix)
	})
}

func natsName(binary string) string {
	if binary == "" {
		return "embedded"
	}
	return filepath.Base(filepath.Dir(binary))
}

// killBeforeConfirm kills a relay with n events stored and unconfirmed. After the duplicate window the next one delivers one more.
func (s *scene) killBeforeConfirm(n int) {
	s.t.Helper()
	relay := s.Start("--confirm-delay=1h")
	s.write(n)
	s.WaitCount(s.written)
	relay.Crash()
	s.WaitSlotFree()
	s.awaitAge(200 * time.Millisecond)
	s.deliver(1)
}

// editBetweenRestarts makes NATS 2.10 to 2.12 reset the stream's creation time. The edit lets all but 20 messages expire.
func (s *scene) editBetweenRestarts(broker *sandbox.NATSProcess) {
	s.t.Helper()
	restart := func() {
		s.must(broker.Stop(s.t.Context()))
		s.must(broker.Start(s.t.Context()))
	}
	created := s.Stream().CachedInfo().Created
	restart()
	reconfigure(s.t, s.World, func(c *jetstream.StreamConfig) { c.MaxMsgs, c.Discard = 20, jetstream.DiscardOld })
	restart()
	s.t.Logf("the creation time moved by %s", s.Stream().CachedInfo().Created.Sub(created))
	s.expect(0, reply{"missing": 0, "unknown": 0}, "verify", "--wait=0s")
	s.run()
	if log := s.relay.Log(); strings.Contains(log, "slot_gap") {
		s.t.Errorf("a gap is reported:\n%s", log)
	}
	sandbox.WaitFor(s.t, harness.Limit, "status is ok", func() (bool, error) {
		code, stdout, _ := s.Do("status")
		return code == 0, errors.New(stdout)
	})
	s.repairs(0)
	s.expect(0, reply{"rows_missing": 0}, s.pruneAll("--dry-run")...) // goes by the receipts alone
}

// Before 2.12 the leader of a replicated stream keeps the id of a refused message, here for an hour.
func TestRefusedIDOnOlderClusters(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	binaries := slices.Concat(natsBinariesOf(t, "v2.10."), natsBinariesOf(t, "v2.11."))
	if len(binaries) == 0 {
		t.Skip("RELAY_TEST_NATS_SERVERS names no NATS 2.10 or 2.11")
	}
	for _, binary := range binaries {
		t.Run(natsName(binary), func(t *testing.T) {
			t.Parallel()
			cluster, err := sandbox.StartNATSCluster(t.Context(), sandbox.NATSConfig{Binary: binary})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { cluster.Close() })
			awaitCluster(t, cluster.URL())
			s := newScene(t, harness.Config{NATSURL: cluster.URL(), NATSAddr: cluster.Nodes()[0].Addr(), Stream: func(c *jetstream.StreamConfig) {
				c.Replicas, c.Duplicates = 3, time.Hour
			}})
			s.deliver(5)
			sandbox.WaitFor(t, harness.Limit, "a foreign message", func() (bool, error) {
				_, err := s.JS.Publish(t.Context(), s.Subject("x"), nil, jetstream.WithMsgID("foreign"))
				return err == nil, err
			})
			s.write(5)
			began := time.Now()
			sandbox.WaitFor(t, 4*harness.Limit, "delivery resumes", func() (bool, error) { return s.Count() >= 11, nil })
			t.Logf("stalled for %s, %d step-downs", time.Since(began), strings.Count(s.relay.Log(), "leader to step down"))
			expectMessages(t, slices.Concat(eventIDs(1, 5), []string{"foreign"}, eventIDs(6, 10)), s.MessagesByGet(11))
		})
	}
}
