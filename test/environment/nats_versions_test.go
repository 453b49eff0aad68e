package environment

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// The commands and a kill on each supported version of NATS.
func TestNATSVersions(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, binary := range append(sandbox.NATSBinaries(), "") {
		t.Run(sandbox.NATSName(binary), func(t *testing.T) {
			t.Parallel()
			broker, err := sandbox.StartNATSProcess(t.Context(), sandbox.NATSConfig{Binary: binary})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { broker.Close() })
			s := fixture.NewScene(t, harness.Config{NATSURL: broker.URL(), NATSAddr: broker.Addr(), NoSlot: true})
			s.Must(s.JS.DeleteStream(t.Context(), s.StreamName))
			s.MustDo("stream", "create", "--duplicate-window=100ms")
			s.MustDo("setup")
			release := s.NC.ConnectedServerVersion()
			harness.Says(t, "doctor", s.MustDo("doctor", "--json"), "nats-server "+release+map[string]string{
				"2.10": "; pinned consumers need 2.11", "2.11": "; atomic batches need 2.12", "2.12": "; fast-ingest batches need 2.14",
			}[release[:4]])

			killBeforeConfirm(s, 30)
			s.ExpectIDs(fixture.EventIDs(1, 31))
			harness.Says(t, "tail", s.MustDo("tail", "--since=1", "--no-follow", "--json"), fixture.EventID(1), fixture.EventID(31))
			s.MustDo("trace", fixture.EventID(7))
			s.Repairs(0)
			s.Stop()

			editBetweenRestarts(s, broker)
			s.Must(s.Stream().DeleteMsg(t.Context(), 25))
			s.Expect(3, fixture.Reply{"missing": 1}, "verify")
			s.Repairs(1)
			s.Expect(0, fixture.Reply{"rows_missing": 0}, s.PruneAll()...)
			fixture.ExpectKept(t, s.World)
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
		t.Run(sandbox.NATSName(binary), func(t *testing.T) {
			t.Parallel()
			broker, err := sandbox.StartNATSProcess(t.Context(), sandbox.NATSConfig{Binary: binary})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { broker.Close() })
			s := fixture.NewScene(t, harness.Config{NATSURL: broker.URL(), NATSAddr: broker.Addr(), Stream: func(c *jetstream.StreamConfig) {
				c.AllowAtomicPublish = !strings.Contains(release, "v2.11.")
			}})
			defer fixture.Repeat(10*time.Millisecond, func() { _ = s.NC.Publish(s.Subject("foreign"), nil) })()
			flags := []string{"--fence=subject", "--subject=" + s.Subject("own.{topic}")}
			s.DeliverUnrecorded(30, flags...)
			s.Relay.Crash()
			s.Stop()
			s.DeliverUnrecorded(30, flags...)

			var ids []string
			for _, m := range s.Messages() {
				if m.ID != "" {
					ids = append(ids, m.ID)
				}
			}
			s.Must(harness.Difference(fixture.EventIDs(1, 60), ids))
			harness.Says(t, "relay run", s.Relay.Log(), "fence=subject")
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

// killBeforeConfirm kills a relay with n events stored and unconfirmed. After the duplicate window the next one delivers one more.
func killBeforeConfirm(s *fixture.Scene, n int) {
	s.T.Helper()
	relay := s.Start("--confirm-delay=1h")
	s.Write(n)
	s.WaitCount(s.Written)
	relay.Crash()
	s.WaitSlotFree()
	s.AwaitAge(200 * time.Millisecond)
	s.Deliver(1)
}

// editBetweenRestarts makes NATS 2.10 to 2.12 reset the stream's creation time. The edit lets all but 20 messages expire.
func editBetweenRestarts(s *fixture.Scene, broker *sandbox.NATSProcess) {
	s.T.Helper()
	restart := func() {
		s.Must(broker.Stop(s.T.Context()))
		s.Must(broker.Start(s.T.Context()))
	}
	created := s.Stream().CachedInfo().Created
	restart()
	harness.Reconfigure(s.T, s.World, func(c *jetstream.StreamConfig) { c.MaxMsgs, c.Discard = 20, jetstream.DiscardOld })
	restart()
	s.T.Logf("the creation time moved by %s", s.Stream().CachedInfo().Created.Sub(created))
	s.Expect(0, fixture.Reply{"missing": 0, "unknown": 0}, "verify", "--wait=0s")
	s.Run()
	if log := s.Relay.Log(); strings.Contains(log, "slot_gap") {
		s.T.Errorf("a gap is reported:\n%s", log)
	}
	sandbox.WaitFor(s.T, harness.Limit, "status is ok", func() (bool, error) {
		code, stdout, _ := s.Do("status")
		return code == 0, errors.New(stdout)
	})
	s.Repairs(0)
	s.Expect(0, fixture.Reply{"rows_missing": 0}, s.PruneAll("--dry-run")...) // goes by the receipts alone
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
		t.Run(sandbox.NATSName(binary), func(t *testing.T) {
			t.Parallel()
			cluster, err := sandbox.StartNATSCluster(t.Context(), sandbox.NATSConfig{Binary: binary})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { cluster.Close() })
			harness.AwaitCluster(t, cluster.URL())
			s := fixture.NewScene(t, harness.Config{NATSURL: cluster.URL(), NATSAddr: cluster.Nodes()[0].Addr(), Stream: func(c *jetstream.StreamConfig) {
				c.Replicas, c.Duplicates = 3, time.Hour
			}})
			s.Deliver(5)
			sandbox.WaitFor(t, harness.Limit, "a foreign message", func() (bool, error) {
				_, err := s.JS.Publish(t.Context(), s.Subject("x"), nil, jetstream.WithMsgID("foreign"))
				return err == nil, err
			})
			s.Write(5)
			began := time.Now()
			sandbox.WaitFor(t, 4*harness.Limit, "delivery resumes", func() (bool, error) { return s.Count() >= 11, nil })
			t.Logf("stalled for %s, %d step-downs", time.Since(began), strings.Count(s.Relay.Log(), "leader to step down"))
			fixture.ExpectMessages(t, slices.Concat(fixture.EventIDs(1, 5), []string{"foreign"}, fixture.EventIDs(6, 10)), s.MessagesByGet(11))
		})
	}
}
