package workflow_test

import (
	"net/url"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/test/harness"
)

func TestCommandsUseTheStoredSetup(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.do("setup"+s.mapping, 0, "next: relay run  # to try it")
	s.deliver("")
	s.do("setup", 0, "table public.events exists")
	s.do("verify", 0, s.StreamName)
	s.do("doctor", 0, "the set-up is stored")
	s.do("status", 3, s.StreamName) // no leader
	s.do("tail --no-follow", 0, ".acme.paid")
	s.do("stream create", 0, s.StreamName+" exists")
	id := s.write("events")
	s.loseSlot()
	for _, flag := range []string{"--column id=id", "--header=", "--subject x.{topic}", "--stream OTHER", "--table other", "--publication p"} {
		s.do("repair --yes "+flag, 1, "has another set-up")
		s.do("outbox prune --older-than 1h "+flag, 1, "has another set-up")
	}
	s.do(`repair --yes --table PUBLIC."events" --layout default`, 0, "next: relay run  #")
	s.expect(id, "acme.paid", "acme")
	s.do("trace "+id, 0, "STORED")
	s.do("slot drop --force --drop-publication", 0, `publication "shop"`)
	if left := s.text("SELECT count(*)::text FROM relay_state.slots WHERE section <> 'ledger'"); left != "0" {
		t.Errorf("%s documents outlive slot and publication", left)
	}
}

func TestOnlyALeaderChangesTheSetup(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newShop(t)
	s.do("slot create --publication shop --table events", 0, "")
	first := s.start("run" + s.mapping).await("msg=leading")
	change := " --header= --subject " + s.Subject("v2.{topic}")
	s.do("setup"+change, 0, "next: relay run --")
	second := s.start("run" + change).await("standing by")
	s.do("repair --dry-run"+s.mapping, 0, "")

	// The standby starts with the first set-up, and hears of the second one only when the slot is free.
	s.url = strings.Replace(s.url, sandbox.PG(t).Addr(), s.PGProxy.Addr(), 1)
	s.start("run").await("standing by")
	s.refuse(true)
	first.stop()
	second.await("the stored set-up is changed").stop()
	id := s.write("events")
	s.refuse(false)
	s.expect(id, "v2.paid", "")
}

func (s *shop) refuse(on bool) {
	s.t.Helper()
	if err := s.PGProxy.Refuse(s.t.Context(), on); err != nil {
		s.t.Fatal(err)
	}
}

func TestStartWhilePostgresIsDown(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newShop(t)
	s.do("setup"+s.mapping, 0, "")
	id := s.write("events")
	s.url = strings.Replace(s.url, sandbox.PG(t).Addr(), s.PGProxy.Addr(), 1)
	s.refuse(true)
	s.start("run").await("PostgreSQL cannot be used")
	s.refuse(false)
	s.expect(id, "acme.paid", "acme")
}

func TestUnsafeChangeNeedsConfirmation(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s, staging := newShop(t), newShop(t)
	s.do("setup"+s.mapping, 0, "")
	s.write("events")
	other := " --stream " + staging.StreamName + " --subject " + staging.Subject("{topic}")
	s.do("run"+other, 2, "relay run --change-setup")
	s.do("run --column aggregate_id=order_id", 2, `column id "id" instead of "event_id"`)
	s.deliver("")
	if n := staging.Count(); n != 0 {
		t.Fatalf("a refused relay has sent %d events", n)
	}
	s.start("run --change-setup" + other).await("the stored set-up is changed").stop()
	relay := s.start("run")
	staging.events = 1
	staging.expect(s.write("events"), "paid", "acme")
	relay.stop()

	s.loseSlot() // now no relay can lead and change the set-up back
	s.do("repair --yes"+s.mapping, 1, "--change-setup")
	s.do("repair --yes --change-setup"+s.mapping, 0, "the stored set-up is changed")
	s.deliver("")
}

func TestLeaderPicksUpAJoiningTable(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newShop(t)
	s.do("setup"+s.mapping, 0, "")
	relay := s.start("run").await("msg=leading")
	s.Exec("CREATE TABLE refunds " + shopTable + "; CREATE TABLE returns " + shopTable)
	s.do("slot create --table refunds", 0, "joins")
	s.expect(s.write("refunds"), "acme.paid", "acme")

	// As if slot create had died before it stored the set-up.
	layout, err := outbox.Layout{}.WithColumn("id=event_id")
	if err == nil {
		cfg := slot.Config{Slot: s.Slot, Publication: "shop", Tables: []outbox.Table{{Schema: "public", Name: "returns"}}, Layout: layout}
		_, err = slot.Create(t.Context(), s.Conn.Config(), cfg, slot.CreateOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
	s.expect(s.write("returns"), "acme.paid", "acme")
	s.expect(s.write("events"), "acme.paid", "acme")
	relay.stop()
	s.do("verify", 0, "public.events, public.refunds, public.returns")
}

func TestWithoutAStoredSetup(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s, staging := newShop(t), newShop(t)
	s.do("setup"+s.mapping, 0, "")
	s.deliver("")
	s.Exec("DELETE FROM relay_state.slots WHERE section = 'setup'")
	s.do("run"+s.mapping+" --stream "+staging.StreamName, 2, "another set-up")
	id := s.write("events")
	s.loseSlot()
	s.do("repair --yes"+s.mapping+" --stream "+staging.StreamName, 1, "another set-up")
	for forgotten, want := range map[string]string{
		" --column id=event_id": `give id "1"`, " --column aggregate_id=order_id": "give aggregate id",
		" --header Tenant={tenant}": "give headers", "{tenant}.": "give subject",
	} {
		s.do("repair --yes"+strings.Replace(s.mapping, forgotten, "", 1), 1, want)
	}
	s.do("repair --yes"+s.mapping, 0, "")
	s.expect(id, "acme.paid", "acme")

	s.Exec("DROP SCHEMA relay_state CASCADE")
	s.deliver(s.mapping) // adopts
	s.deliver("")
}

func TestLeaderRestoresAnErasedSetup(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newShop(t)
	s.do("setup"+s.mapping, 0, "")
	relay := s.start("run").await("msg=leading")
	s.Exec("DELETE FROM relay_state.slots")
	sandbox.WaitFor(t, harness.Limit, "the set-up is back", func() (bool, error) {
		return s.text("SELECT count(*)::text FROM relay_state.slots WHERE section = 'setup'") == "1", nil
	})
	relay.stop()
	s.deliver("")
}

func TestDoctorPrintsWhatTheStateNeeds(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newShop(t)
	s.do("setup"+s.mapping, 0, "")
	if page, err := os.ReadFile("../../docs/security.md"); err != nil || !strings.Contains(string(page), state.GrantSQL("relay")) {
		t.Errorf("the manual lacks the grants (%v)", err)
	}
	name := `A "b" ` + s.Slot[len(s.Slot)-20:]
	role := pgx.Identifier{name}.Sanitize()
	s.Exec("CREATE ROLE " + role + " LOGIN REPLICATION PASSWORD 'pw'; GRANT SELECT ON events TO " + role)
	u, err := url.Parse(s.url)
	if err != nil {
		t.Fatal(err)
	}
	u.User = url.UserPassword(name, "pw")
	s.url = u.String()
	for _, damage := range []string{"DROP SCHEMA relay_state CASCADE", "REVOKE USAGE ON SCHEMA relay_state FROM " + role} {
		s.Exec(damage)
		if n := strings.Count(s.deliver(s.mapping).String(), "the set-up cannot be stored"); n != 1 {
			t.Errorf("%d warnings, want 1", n)
		}
		printed := s.do("doctor"+s.mapping, 0, "GRANT USAGE")
		for _, statement := range regexp.MustCompile(`(CREATE|ALTER|GRANT) .*relay_state.*`).FindAllString(printed, -1) {
			s.Exec(statement)
		}
		s.deliver(s.mapping)
		s.do("doctor", 0, "the set-up is stored")
	}
}

func TestRepairKeepsTheFailoverProperty(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	if major := sandbox.PG(t).Major(); major < 17 {
		t.Skipf("PostgreSQL %d has no failover slots", major)
	}
	s := newShop(t)
	for _, want := range []string{"true", "false"} {
		s.do("setup --failover="+want+s.mapping, 0, "")
		s.write("events")
		s.loseSlot()
		s.do("repair --yes", 0, "")
		if got := s.text("SELECT failover::text FROM pg_replication_slots WHERE database = current_database() AND NOT temporary"); got != want {
			t.Errorf("failover is %s, want %s", got, want)
		}
	}
}
