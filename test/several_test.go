package test

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

// A reader of docs/several-services.md meets no failing command, and no step doubles or loses an effect in any service.
func TestSeveralServices(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	program := filepath.Join(t.TempDir(), "services")
	execute(t, "..", "go", "build", "-ldflags=-s", "-o", program, "./examples/services")
	for name, twoClusters := range map[string]bool{"one cluster": false, "two clusters": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := followSeveral(t, program, twoClusters)
			s.moveReadModel()
			s.isHealthy("orders", "ORDERS")
			s.isHealthy("payments", "PAYMENTS")

			s.killEachProcess()
			s.addProducer()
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
	s.open(severalPage, "Check")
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

// addProducer adds shipping on the server of payments.
func (s *several) addProducer() {
	s.t.Helper()
	steps := &guide{t: s.t}
	steps.open(severalPage, "Add a producer")
	s.paste(steps.block("sh"))
	s.edit("shipping.env", "127.0.0.1:9466", s.freeAddr())
	s.servers["shipping"] = s.servers["payments"]

	const admin = "{user: admin, password: secret}\n"
	s.edit("nats.conf", admin, admin+steps.block("text")+"\n")
	if signal := steps.block("sh"); signal != `kill -HUP "$(cat nats.pid)"` {
		s.t.Fatalf("the page reloads NATS with %s", signal)
	}
	s.reloadBroker()

	s.createDatabase("shipping")
	s.createOutbox("shipping")
	s.start(steps.block("sh"))
	s.eventually(loadFile("shipping"), "relay status")
	lines := strings.Split(steps.block("sh"), "\n")
	load, emit, verify := lines[0], lines[1], lines[2]
	s.paste(load, emit)
	s.awaitStored("SHIPPING", 1)
	if report := s.paste(load, noWait, verify); !strings.Contains(report, "  BALANCED") {
		s.t.Error("the report of shipping does not say BALANCED")
	}
	s.isHealthy("shipping", "SHIPPING")
	if n := s.stream("SHIPPING").CachedInfo().State.Msgs; n != 1 {
		s.t.Errorf("SHIPPING has %d messages, want 1", n)
	}
}
