package manual

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/reference"
)

// inventorySQL lists what a set-up can leave in a cluster, as seen from one database.
const inventorySQL = `SELECT 'relation ' || oid::regclass FROM pg_class WHERE relnamespace <> 'pg_toast'::regnamespace
	UNION ALL SELECT 'function ' || oid::regprocedure FROM pg_proc
	UNION ALL SELECT format('schema %s %s', nspname, nspacl) FROM pg_namespace
	UNION ALL SELECT 'role ' || rolname FROM pg_roles
	UNION ALL SELECT 'publication ' || pubname FROM pg_publication
	UNION ALL SELECT 'slot ' || slot_name FROM pg_replication_slots
	UNION ALL SELECT format('setting %s %s', name, setting) FROM pg_file_settings WHERE sourcefile LIKE '%.auto.conf'`

// Afterwards the cluster equals one that has only what the checklist assumes.
func TestProcedureUninstall(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, c := range map[string]struct {
		partitioned bool
		major       int
	}{
		"a plain table":                   {major: sandbox.PG(t).Major()},
		"partitions":                      {partitioned: true, major: sandbox.PG(t).Major()},
		"partitions before PostgreSQL 16": {partitioned: true, major: majorBefore16(t)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := followChecklist(t, checklist{partitioned: c.partitioned, postgres: emptyPostgres(t, c.major)})
			p.judge(aftermath{})
			p.uninstall()

			p.asOwner("DROP TABLE orders")
			untouched := emptyPostgres(t, p.pg.Major())
			p.createShop(untouched)
			p.execAt(p.adminURL(untouched, "shop"), "GRANT USAGE ON SCHEMA public TO app") // the page lets it stay
			before := p.column(p.openPool(untouched.URL("shop")), inventorySQL)
			left := slices.DeleteFunc(p.column(p.pool, inventorySQL), func(object string) bool { return slices.Contains(before, object) })
			if len(left) > 0 {
				t.Errorf("the cluster still has %q", left)
			}
			if tables := p.column(p.inbox, "SELECT tablename::text FROM pg_tables WHERE schemaname = 'public'"); !slices.Equal(tables, []string{"shipments"}) {
				t.Errorf("the consumer's database still has %v", tables)
			}
			account, err := p.js.AccountInfo(t.Context())
			p.must(err)
			if account.Streams+account.Consumers > 0 {
				t.Errorf("NATS still has %d streams and %d consumers", account.Streams, account.Consumers)
			}
		})
	}
}

func (p *production) uninstall() {
	p.t.Helper()
	p.open("maintenance.md", "Uninstall")
	p.stopWriters()
	p.comesToSucceed(p.quoted("relay status"), "pending      0 events", "none is behind")
	p.stopRelays()
	p.stopConsumer()
	if shipped, placed := len(p.column(p.inbox, "SELECT order_id::text FROM shipments")), int(p.placed.Load()); shipped != placed {
		p.t.Errorf("%d of %d orders are shipped", shipped, placed)
	}
	p.succeeds(p.quoted("relay slot drop"))
	p.must(p.js.DeleteStream(p.t.Context(), strings.TrimPrefix(p.quoted("nats stream rm"), "nats stream rm ")))

	tables := section(p.t, reference.ManualPage(p.t, "reference/inbox.md"), "Tables")
	for _, name := range regexp.MustCompile("`(processed_events|inbox_\\w+)`").FindAllStringSubmatch(tables, -1) {
		p.execAt(p.inboxOwnerURL, "DROP TABLE IF EXISTS "+name[1])
	}
	p.asAdmin(p.sqlBlock()...)
	reset := p.quoted("ALTER SYSTEM RESET")
	for _, setting := range regexp.MustCompile(`ALTER SYSTEM SET (\w+)`).FindAllStringSubmatch(p.page, -1) {
		p.exec(reset + " " + setting[1])
	}
	p.must(p.pg.Stop(p.t.Context(), sandbox.Fast))
	p.must(p.pg.Start(p.t.Context())) // a logical slot would prevent that
}
