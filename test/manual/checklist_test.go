package manual

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// A reader who follows docs/production.md gets no warning from doctor, with or without --production.
func TestProductionChecklist(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, c := range map[string]struct {
		choices checklist
		costly  bool
	}{
		"a single server": {},
		"a cluster":       {choices: checklist{cluster: true}, costly: true},
		"partitions":      {choices: checklist{partitioned: true}, costly: true},
		"a superuser":     {choices: checklist{superuser: true}, costly: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if c.costly {
				sandbox.Full(t)
			}
			p := followChecklist(t, c.choices)
			p.judge(aftermath{})
			p.openChecklist("Check")
			report := p.succeeds(p.next("relay doctor --production"))
			harness.Says(t, "doctor", report, " ok: the relay can run\n", "the alerts", "the consumers", "--yield-after")
			if strings.Contains(report, "no relay has led") {
				t.Error("doctor has not seen the leader's flags")
			}
			p.doctorFinds("")
			p.succeeds(p.next("relay status") + " --relay=") // as on another host than the leader's

			// Serve only logs it if the page's age does not fit the stream's.
			consumer, err := p.stream().Consumer(t.Context(), "shipping")
			p.must(err)
			_, err = inbox.Prune(t.Context(), inbox.PruneConfig{
				DB: p.inbox, Name: "shipping", Stream: p.stream(), Consumer: consumer, OlderThan: p.pruneAge,
			})
			p.must(err)

			p.exec("SELECT pg_create_physical_replication_slot('standby')")
			if got := p.warnings(); slices.Contains(got, "slot_without_failover") {
				t.Errorf("with a standby, doctor warns of %v", got)
			}
		})
	}
}

// The third decision. The standby has its settings from harness.StartFailoverPair, and the two that follow here.
func TestProductionChecklistWithAFailoverSlot(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pair := harness.StartFailoverPair(t)
	p := followChecklist(t, checklist{cluster: true, postgres: pair.Primary, edit: func(page string) string {
		note := regexp.MustCompile(`\*\*With a failover slot,\*\* add ` + "`(.*?)`").FindStringSubmatch(page)
		if note == nil {
			t.Fatal("the page has no flag for a failover slot")
		}
		return strings.Replace(page, "\nrelay setup ", "\nrelay setup "+note[1]+" ", 1)
	}})
	const reload = "SELECT pg_reload_conf()"
	p.execAt(pair.Standby.URL("postgres"), "ALTER SYSTEM SET sync_replication_slots = on", reload)
	p.execAt(pair.Primary.URL("postgres"), "ALTER SYSTEM SET synchronized_standby_slots = '"+harness.StandbySlot+"'", reload)
	p.setenv("DATABASE_URL", "postgres://relay:secret@"+pair.Primary.Addr()+","+pair.Standby.Addr()+"/shop")

	sandbox.WaitFor(t, harness.Limit, "the standby's copy of the slot is no longer temporary", func() (bool, error) {
		p.exec("SELECT pg_log_standby_snapshot()") // as PostgreSQL does every 15 s, after which the slot can advance
		got := p.productionFaults()
		return got == "", fmt.Errorf("doctor finds %s", got)
	})
	p.openChecklist("Check")
	harness.Says(t, "doctor", p.succeeds(p.next("relay doctor --production")), "has a synchronized copy", "delivery waits for")
}

// NATS has a newer format of the subjects of acks, with a domain and an account, which is to become its default.
func TestChecklistAllowsTheNewerAckSubject(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	p := followChecklist(t, checklist{features: []string{server.FeatureFlagJsAckFormatV2}})
	p.more(20)
	p.stopWriters()
	p.awaitAcks()

	witness, err := p.stream().CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "witness"})
	p.must(err)
	m, err := witness.Next()
	p.must(err)
	if strings.HasPrefix(m.Reply(), "$JS.ACK.OUTBOX.") {
		t.Errorf("the server uses the older format: %s", m.Reply())
	}
}
