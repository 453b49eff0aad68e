package workflow_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/health/checkup"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
)

// newTenants has one tenant, whose only row is older than the slot.
func newTenants(t *testing.T) (*shop, *command) {
	s := newShop(t)
	s.addTenant("first")
	s.write("first.tenant_events")
	s.do("setup"+strings.Replace(s.mapping, "--table events", "--table *.tenant_events", 1), 0, "")
	return s, s.start("run").await("msg=leading")
}

func (s *shop) addTenant(name string) {
	s.Exec("CREATE SCHEMA " + name + "; CREATE TABLE " + name + ".tenant_events " + shopTable)
}

// waits checks the level of the one finding about unpublished tables, where finding.OK stands for none.
func (s *shop) waits(relay *command, want finding.Level) finding.Finding {
	s.t.Helper()
	report := s.status(relay)
	found := slices.DeleteFunc(slices.Clone(report.Reasons), func(f finding.Finding) bool { return f.Code != finding.TableWaits })
	if len(found) > 1 || found.Worst() != want || (report.Verdict == checkup.VerdictBroken) != (want == finding.Fail) {
		s.t.Fatalf("want level %v, got %s: %+v", want, report.Verdict, report.Reasons)
	}
	return append(found, finding.Finding{})[0]
}

func TestStatusFailsForRowsOfAnUnpublishedTable(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s, relay := newTenants(t)
	s.addTenant("second")
	s.waits(relay, finding.Warn)
	id := s.write("second.tenant_events")
	fix := strings.Split(s.waits(relay, finding.Fail).Fix, "\n")
	s.do("status", 3, "second.tenant_events has rows")

	s.paste(fix[0], 0, "table second.tenant_events joins")
	s.do("repair --yes", 0, "nothing to send")
	s.paste(fix[1], 0, "send 1 event")
	s.ExpectIDs(nil)
	s.paste(strings.Replace(fix[1], "--dry-run", "--yes", 1), 0, "1 event was sent")
	s.ExpectIDs([]string{id})
	s.waits(relay, finding.OK)

	s.addTenant("third")
	s.write("third.tenant_events")
	fix = strings.Split(s.waits(relay, finding.Fail).Fix, "\n")
	s.paste(fix[0], 0, "joins")
	s.paste(fix[3]+" --yes", 0, "1 event was abandoned")
	s.ExpectIDs([]string{id})

	// The manual's way needs no command.
	s.Exec("BEGIN; CREATE SCHEMA fourth; CREATE TABLE fourth.tenant_events (LIKE first.tenant_events INCLUDING ALL);" +
		"ALTER PUBLICATION shop ADD TABLE fourth.tenant_events; COMMIT")
	next := s.write("fourth.tenant_events")
	s.WaitCount(2)
	s.ExpectIDs([]string{id, next})
}

func TestReleasedTableDoesNotFailStatus(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s, relay := newTenants(t)
	s.addTenant("archive")
	s.write("archive.tenant_events")
	s.do("slot release --relation archive.tenant_events", 0, "")
	s.waits(relay, finding.OK)

	// A new table of that name is not released.
	s.Exec("DROP SCHEMA archive CASCADE")
	s.addTenant("archive")
	s.write("archive.tenant_events")
	s.waits(relay, finding.Fail)

	// A tenant that leaves.
	s.do("slot create", 0, "joins")
	s.Exec("ALTER PUBLICATION shop DROP TABLE archive.tenant_events")
	s.waits(relay, finding.Fail)
	s.do("slot release --relation archive.tenant_events", 0, "")
	s.waits(relay, finding.OK)
}

func TestStatusJudgesAnUnreadableTableByItsSize(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s, relay := newTenants(t)
	s.Exec(state.GrantSQL(s.login("")))
	s.addTenant("second")
	s.waits(relay, finding.Warn)
	s.write("second.tenant_events")
	s.waits(relay, finding.Fail)
}
