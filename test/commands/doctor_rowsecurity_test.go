package commands

import (
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// An administrator who cannot give BYPASSRLS lets the application insert, and relay repair a lost slot.
func TestRowSecurityWithoutASuperuser(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := harness.OwnPostgres(t, nil) // for the manual's names of roles
	role := newRole(t, pg, "REPLICATION")
	p := newDoctorWorld(t, administeredDatabase(t, pg, "shop"), role).settle()
	offersMembership := func() bool {
		t.Helper()
		fix := p.fixAbout("row_security")
		if !strings.Contains(fix, "BYPASSRLS;  -- as a superuser\nor") {
			t.Fatalf("the fix has no two ways: %q", fix)
		}
		return strings.Contains(fix, "GRANT")
	}
	p.sql(`ALTER TABLE outbox ENABLE ROW LEVEL SECURITY`)
	if offersMembership() {
		t.Error("relay offers to become a member of the administrator")
	}
	p.sql(`CREATE ROLE outbox_owner; CREATE ROLE app; GRANT outbox_owner, app TO CURRENT_USER`,
		`GRANT USAGE, CREATE ON SCHEMA `+p.name+` TO outbox_owner`,
		`GRANT USAGE ON SCHEMA `+p.name+` TO app`,
		`ALTER TABLE outbox OWNER TO outbox_owner, FORCE ROW LEVEL SECURITY`,
		`GRANT INSERT, SELECT (id, created_at) ON outbox TO app`)
	if offersMembership() {
		t.Error("relay offers a membership that would not help")
	}
	p.sql(`ALTER TABLE outbox NO FORCE ROW LEVEL SECURITY`)

	p.relay("slot drop")
	const insert = `INSERT INTO outbox (topic, payload) VALUES ('order', '{}') RETURNING id, created_at`
	if !p.denies("app", insert) {
		t.Fatal("the application needs no policy")
	}
	p.sql(securityStatement(t, "CREATE POLICY"))
	if p.denies("app", insert) || !p.denies("app", `SELECT payload FROM outbox`) {
		t.Fatal("with the policy, the application must insert, and must not read payloads")
	}

	bypass, membership, _ := strings.Cut(p.fixAbout("row_security"), "\n")
	if !p.denies("NONE", bypass) {
		t.Fatal("this administrator can give BYPASSRLS")
	}
	for _, allowed := range []string{"can then write, alter and drop", "triggers that run as whoever inserts"} {
		if !strings.Contains(membership, allowed) {
			t.Errorf("the fix does not say %q: %s", allowed, membership)
		}
	}
	_, err := p.pasteLines(strings.Split(membership, "\n"))
	sandbox.Require(t, err)
	if fix := p.fixAbout("row_security"); fix != "" {
		t.Errorf("doctor still prints %s", fix)
	}
	if got := relay(t, p.environ(p.as(role)), "repair --yes"); got.code != exitOK {
		t.Fatalf("%+v", got)
	}
	s, err := p.js.Stream(t.Context(), p.stream)
	sandbox.Require(t, err)
	if stored := s.CachedInfo().State.Msgs; stored != 1 {
		t.Errorf("the stream has %d messages for 1 row", stored)
	}
}
