package manual

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// A reader of docs/several-services.md meets no failing command, and no step doubles or loses an effect in any service.
func TestSeveralServices(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	program := filepath.Join(t.TempDir(), "services")
	harness.Execute(t, "../..", "go", "build", "-ldflags=-s", "-o", program, "./examples/services")
	for name, twoClusters := range map[string]bool{"one cluster": false, "two clusters": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if twoClusters {
				sandbox.Full(t)
			}
			s := followSeveral(t, program, twoClusters)
			s.moveReadModel()
			s.isHealthy("orders", "ORDERS")
			s.isHealthy("payments", "PAYMENTS")

			s.killEachProcess()
			s.replay()
			s.startLate()
			since := s.sendAgain()
			s.sendAgainHarms(since)
		})
	}
}

// isHealthy checks that commands without flags find a producer, and that it has the checklist's settings.
func (s *several) isHealthy(service, stream string) {
	s.t.Helper()
	status := s.eventually(loadFile(service), "relay status")
	if !strings.Contains(status, service+"_relay") || !strings.Contains(status, stream) {
		s.t.Errorf("the status of %s is:\n%s", service, status)
	}
	s.open(severalReadme, "Check")
	report := s.paste(loadFile(service), s.quoted("relay doctor --production")+" --json")
	if regexp.MustCompile(`"status": ?"(warn|fail)`).MatchString(report) {
		s.t.Errorf("doctor complains about %s", service)
	}
	if tail := s.paste(loadFile(service), "relay tail --no-follow"); !strings.Contains(tail, " "+service+".") {
		s.t.Errorf("tail shows no event of %s", service)
	}
}

// killEachProcess kills one process after the other while events flow, and restarts it once it has a backlog.
func (s *several) killEachProcess() {
	s.t.Helper()
	s.start(runOrders)
	s.moreItems()
	s.must(s.processes[runOrders].Kill())
	s.start(runOrders)
	for _, line := range []string{runOverview, runPaymentsRelay, runPayments, runOrdersRelay} {
		s.moreItems()
		if !s.processes[line].Running() {
			s.t.Fatalf("%s has ended by itself", line)
		}
		s.must(s.processes[line].Kill())
		s.moreItems()
		s.start(line)
	}
	s.moreItems()
	s.stop(runOrders)
	s.judge("the kills")
	s.check()
}
