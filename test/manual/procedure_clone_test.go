package manual

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// A staging database is loaded from a dump of production, and later refreshed from another.
func TestProcedureStagingCopy(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	p := followChecklist(t, checklist{postgres: fullPostgres(t)})
	p.more(20)

	staging := &production{guide: &guide{t: t, env: slices.Clone(p.env)}, page: p.page, js: p.js}
	staging.loadDump(p.dumpShop(), p.otherCluster(p.pg.Major()))
	staging.setenv("DATABASE_URL", staging.adminURL(staging.pg, "shop"))
	staging.setenv("NATS_URL", p.natsFor("admin"))
	staging.listenApart()
	staging.startsAsClone()

	p.must(p.js.DeleteStream(t.Context(), strings.TrimPrefix(staging.quoted("nats stream rm"), "nats stream rm ")))
	staging.execAt(staging.pg.URL("postgres"), "DROP DATABASE shop WITH (FORCE)", "CREATE DATABASE shop OWNER migrator")
	staging.loadIntoEmptyShop(p.dumpShop())
	staging.startsAsClone()

	p.judge(aftermath{})
}

// startsAsClone follows the page.
func (p *production) startsAsClone() {
	p.t.Helper()
	p.deliversAsCopy(p.commandsUnder("Clones"), "outbox_relay", "STAGING")
}

// commandsUnder returns the first block of commands under a heading of docs/other-setups.md.
func (p *production) commandsUnder(heading string) (commands []string) {
	p.t.Helper()
	p.open("other-setups.md", heading)
	return strings.Split(p.block(""), "\n")
}

// A database for each branch is a copy on the same cluster, where the original has the name of the slot.
func TestProcedureCopyOnTheSameCluster(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	p := followChecklist(t, checklist{})
	p.more(20)
	p.stopWriters()
	p.stopRelays()
	p.execAt(p.pg.URL("postgres"), "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE datname = 'shop'")
	manual := p.copyOnTheSameCluster("pr1")
	advised := p.copyOnTheSameCluster("pr2")
	p.startRelays()
	p.startWriters()

	recipe := manual.commandsUnder("A copy on the same cluster")
	manual.deliversAsCopy(recipe, "pr1_relay", "PR1")

	// Whatever the reader tries first, relay prints a recipe that works.
	command := regexp.MustCompile(`relay (?:slot create|setup|accept) [^\n]*--slot [^\n]*`)
	for _, line := range []string{
		"relay repair --yes --slot pr2_relay", "relay setup --slot pr2_relay", "relay status --slot pr2_relay",
		"relay repair --yes", "relay setup", "relay status", "relay slot create",
	} {
		code, output := advised.run(line)
		recipe = command.FindAllString(output, 3)
		if code == 0 || len(recipe) != 3 || strings.Contains(output, "--slot outbox_relay") || strings.Contains(output, "relay repair") {
			t.Fatalf("%s exits with %d, and prints:\n%s", line, code, output)
		}
	}
	const chosen = ` --stream ORDERS --subject 'orders.{topic}'`
	if _, output := advised.run("relay setup --slot relay_orders" + chosen); !strings.Contains(output, "--change-setup"+chosen) {
		t.Errorf("the recipe lacks the reader's own names:\n%s", output)
	}
	advised.deliversAsCopy(recipe, "pr2_relay", "PR2")
	if _, output := advised.run("relay setup"); !strings.Contains(output, "give the right name: --slot pr2_relay\n") {
		t.Errorf("without --slot, setup prints:\n%s", output)
	}

	p.judge(aftermath{})
}

// copyOnTheSameCluster copies the shop's database, and returns the copy's administrator.
func (p *production) copyOnTheSameCluster(name string) *production {
	p.t.Helper()
	p.execAt(p.adminURL(p.pg, "postgres"), "CREATE DATABASE "+name+" TEMPLATE shop")
	c := &production{guide: &guide{t: p.t, env: slices.Clone(p.env)}, js: p.js}
	c.pool = p.openPool(p.pg.URL(name))
	c.app = p.openPool(loginURL(p.pg, "app", name))
	c.setenv("DATABASE_URL", p.adminURL(p.pg, name))
	c.setenv("NATS_URL", p.natsFor("admin"))
	c.listenApart()
	return c
}

// deliversAsCopy runs a recipe and delivers one event, which must be the only one in the copy's stream.
func (p *production) deliversAsCopy(recipe []string, slot, streamName string) {
	p.t.Helper()
	for _, line := range recipe {
		if strings.HasPrefix(line, "relay accept") {
			line = strings.Replace(line, "relay accept", "relay accept --yes", 1)
		}
		p.succeeds(line)
	}

	stop := p.startRelay("relay run --slot " + slot)
	p.place(1, "now()")
	sandbox.WaitFor(p.t, harness.Limit, "the copy's stream has one event", func() (bool, error) {
		stream, err := p.js.Stream(p.t.Context(), streamName)
		return err == nil && stream.CachedInfo().State.Msgs == 1, err
	})
	p.comesToSucceed("relay status --slot " + slot)
	p.comesToSucceed("relay verify --slot " + slot)
	stop()
	p.await("NOT EXISTS (SELECT FROM pg_replication_slots WHERE active AND database = current_database())")
}

// listenApart keeps a copy's relay off the port of the original's.
func (p *production) listenApart() {
	for _, variable := range p.ownListener() {
		name, value, _ := strings.Cut(variable, "=")
		p.setenv(name, value)
	}
}
