package manual

import (
	"fmt"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// relaysGrants lists what the checklist has granted to relay's role in its database, one privilege at a time.
const relaysGrants = `SELECT format('%s ON SCHEMA %I', privilege_type, nspname)
		FROM pg_namespace, aclexplode(nspacl) WHERE grantee = 'relay'::regrole
	UNION ALL SELECT format('%s ON %s', privilege_type, oid::regclass)
		FROM pg_class, aclexplode(relacl) WHERE grantee = 'relay'::regrole
	UNION ALL SELECT roleid::regrole::text FROM pg_auth_members WHERE member = 'relay'::regrole`

// Without any one grant, doctor either complains and has the fix, or the automatic repair and retention still work.
func TestDoctorPassesOnlyARelayThatCanRepairAndPrune(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	p := prepareByChecklist(t, checklist{cluster: true})
	p.exec("REVOKE ALL ON SCHEMA public FROM PUBLIC") // as in any other schema
	p.repairsAndPrunes()
	grants := p.column(p.pool, relaysGrants)
	harness.Says(t, "the grants", fmt.Sprint(grants), "USAGE ON SCHEMA public", "DELETE ON outbox", "relay_state.ledger", "pg_monitor")
	for _, grant := range grants {
		p.asAdmin("REVOKE " + grant + " FROM relay")
		found := p.complaints("--production")
		t.Logf("without %s: %q", grant, faultsOf(found))
		if len(found) == 0 {
			if named := strings.Contains(p.succeeds("relay doctor --production"), "pg_monitor"); named != (grant == "pg_monitor") {
				t.Errorf("without %s, doctor names pg_monitor: %t", grant, named)
			}
			p.repairsAndPrunes()
			p.asAdmin("GRANT " + grant + " TO relay")
			continue
		}
		want := "fail automatic_repair_off"
		if grant == "DELETE ON outbox" {
			want = "warn retention_off"
		}
		p.applyFix(p.finding(want).Fix)
		if faults := p.productionFaults(); faults != "" {
			t.Fatalf("after the fix for %s, doctor finds %s", grant, faults)
		}
	}
}

// finding returns the check of doctor --production that has a level and a code.
func (p *production) finding(fault string) doctorCheck {
	p.t.Helper()
	found := p.complaints("--production")
	for _, check := range found {
		if faultsOf([]doctorCheck{check}) == fault {
			return check
		}
	}
	p.t.Fatalf("doctor --production does not find %q: %+v", fault, found)
	return doctorCheck{}
}

// repairsAndPrunes commits an old event while the slot is gone. The relays must send it, and its row must be pruned.
// No relay runs before or after.
func (p *production) repairsAndPrunes() {
	p.t.Helper()
	p.startRelays()
	p.stopRelays()
	sandbox.WaitFor(p.t, harness.Limit, "the slot is dropped", func() (bool, error) {
		_, err := p.pool.Exec(p.t.Context(), "SELECT pg_drop_replication_slot('outbox_relay')")
		return err == nil, err
	})
	stored := p.stream().CachedInfo().State.LastSeq
	p.asApp(`INSERT INTO outbox (topic, payload, created_at) VALUES ('order.placed', '{}', now() - interval '4 days')`)
	p.startRelays()
	if last := p.stream().CachedInfo().State.LastSeq; last != stored+1 {
		p.t.Fatalf("the repair has sent %d events, want 1", last-stored)
	}
	sandbox.WaitFor(p.t, harness.Limit, "the row is pruned", func() (bool, error) {
		_, output := p.run("relay outbox prune --older-than 72h")
		return len(p.column(p.pool, "SELECT id::text FROM outbox")) == 0, fmt.Errorf("prune says: %s", output)
	})
	p.stopRelays()
}

func TestDoctorJudgesWhatTheFlagsNeed(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	p := prepareByChecklist(t, checklist{})
	p.startRelays()
	p.stopRelays()
	for _, c := range []struct{ cause, want, says string }{
		{"CREATE ROLE root SUPERUSER; CREATE ROLE team IN ROLE root; GRANT team TO relay", "warn role_superuser", "member of a superuser"},
		{"ALTER TABLE outbox ENABLE ROW LEVEL SECURITY", "fail automatic_repair_off", "row level security"},
		{"ALTER ROLE relay NOBYPASSRLS; ALTER TABLE outbox FORCE ROW LEVEL SECURITY", "warn retention_off", "row level security"},
	} {
		p.exec(c.cause)
		found := p.finding(c.want)
		harness.Says(t, "the finding", found.Text, c.says)
		p.applyFix(found.Fix)
		p.doctorFinds("")
	}

	p.startRelays()
	p.exec("CREATE ROLE operator LOGIN REPLICATION PASSWORD 'secret'")
	p.setenv("DATABASE_URL", shopURL(p.pg, "operator"))
	harness.Says(t, "the finding", p.finding("warn automatic_repair_off").Text, "has connected as relay, and doctor as operator")
	p.succeeds("relay doctor --production")
}
