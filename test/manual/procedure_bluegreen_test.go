package manual

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// This procedure needs a superuser, who also follows the checklist here.
func TestProcedureBlueGreen(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, partitioned := range map[string]bool{"a plain table": false, "partitions": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := followChecklist(t, checklist{superuser: true, postgres: fullPostgres(t), partitioned: partitioned})
			blue, green := p.startGreen("ALL TABLES")
			p.cutOver(blue, green, func() { p.subscribe(blue, green, "ALL TABLES", false) })
			p.resumes(p.quoted("relay repair"))
			p.cutOver(green, blue, func() {})
			p.resumes(p.quoted("relay repair"))
		})
	}
}

func TestProcedureBlueGreenWithoutState(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	p := followChecklist(t, checklist{superuser: true, postgres: fullPostgres(t)})
	blue, green := p.startGreen("TABLE outbox, orders")
	p.cutOver(blue, green, func() {})
	p.resumes(p.quoted("relay repair") + " " + p.quoted("--where"))
}

// The grants of 0.6.0 lack the ledger's sequence, which only a copy by logical replication needs. Delivery resumes without it.
func TestProcedureBlueGreenNamesTheMissingGrant(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	p := followChecklist(t, checklist{
		superuser: true, postgres: fullPostgres(t), env: []string{"RELAY_AUDIT_EVERY=300ms"},
		edit: func(page string) string {
			return regexp.MustCompile(`GRANT .* ON ALL SEQUENCES .*\n`).ReplaceAllString(page, "")
		},
	})
	p.more(20)
	p.exec("UPDATE relay_state.slots SET slot = slot") // as pg_repack rewrites the rows; the sequence stays ahead
	if got := p.warnings(); got != nil {
		t.Errorf("on the same cluster, doctor warns of %v", got)
	}
	p.await("xmin = written_by::xid FROM relay_state.slots WHERE section = 'ledger'")
	p.judge(aftermath{})
	if strings.Contains(p.log(), "level=WARN") {
		t.Error("on the same cluster, a relay warns")
	}

	blue, green := p.startGreen("ALL TABLES")
	p.cutOver(blue, green, func() {})
	copied := p.newestChunk()
	const grant = `GRANT SELECT, UPDATE ON ALL SEQUENCES IN SCHEMA relay_state TO "relay";`
	harness.Says(t, "the repair", p.repairs(p.quoted("relay repair")), grant)
	p.startRelays()
	sandbox.WaitFor(t, harness.Limit, "the leader names the grant", func() (bool, error) {
		return strings.Contains(p.log(), "ON ALL SEQUENCES"), nil
	})
	if !slices.ContainsFunc(p.complaints(), func(c doctorCheck) bool { return c.Fix == grant }) {
		t.Errorf("doctor does not print %s", grant)
	}
	p.exec(grant)
	p.ledgerContinues(copied)
	p.judge(aftermath{})
}

// side is blue or green, with a pool of its superuser.
type side struct {
	pg   *sandbox.Postgres
	pool *pgxpool.Pool
}

// startGreen is step 1. The relays and the writers stay on blue.
func (p *production) startGreen(tables string) (blue, green side) {
	p.t.Helper()
	blue = side{p.pg, p.pool}
	p.exec("SELECT setval('relay_state.ledger_id_seq', last_value + 1000000) FROM relay_state.ledger_id_seq") // as after some days
	p.more(20)
	p.loadDump(p.dumpShop("--schema-only"), p.otherCluster(p.pg.Major()))
	green = side{p.pg, p.pool}
	p.usePostgres(blue.pg)
	p.subscribe(green, blue, tables, true)
	p.more(20)
	return blue, green
}

func (p *production) subscribe(subscriber, publisher side, tables string, copyData bool) {
	p.t.Helper()
	p.must(subscriber.pg.Set(p.t.Context(), "wal_retrieve_retry_interval", "100ms"))
	_, err := publisher.pool.Exec(p.t.Context(), "CREATE PUBLICATION cutover FOR "+tables+" WITH (publish_via_partition_root)")
	p.must(err)
	_, err = subscriber.pool.Exec(p.t.Context(), fmt.Sprintf("CREATE SUBSCRIPTION cutover CONNECTION '%s' PUBLICATION cutover WITH (copy_data = %t)",
		publisher.pg.URL("shop"), copyData))
	p.must(err)
	sandbox.WaitFor(p.t, harness.Limit, "the tables are copied", func() (bool, error) {
		return len(p.column(subscriber.pool, "SELECT srrelid::text FROM pg_subscription_rel WHERE srsubstate <> 'r'")) == 0, nil
	})
}

// cutOver is steps 2 and 3. Both sides commit events that no relay delivers.
func (p *production) cutOver(from, to side, beforeFirstWrite func()) {
	p.t.Helper()
	p.open("high-availability.md", "Blue/green")
	p.stopRelays()
	p.outlastDuplicateWindow()
	p.succeeds(p.quoted("relay slot drop"))
	p.more(20)

	p.stopWriters()
	end := p.column(from.pool, "SELECT pg_current_wal_lsn()::text")[0]
	p.await("confirmed_flush_lsn >= '" + end + "' FROM pg_replication_slots WHERE slot_name = 'cutover'")
	p.usePostgres(to.pg)
	p.exec("DROP SUBSCRIPTION cutover")
	beforeFirstWrite()
	p.startWriters()
	p.more(20)
}

// resumes is step 4.
func (p *production) resumes(repair string) {
	p.t.Helper()
	copied := p.newestChunk()
	p.repairs(repair)
	p.startRelays()
	p.ledgerContinues(copied)
	p.judge(aftermath{})
}

func (p *production) newestChunk() (id string) {
	p.t.Helper()
	return p.column(p.pool, "SELECT coalesce(max(id), 0)::text FROM relay_state.ledger")[0]
}

// ledgerContinues waits for receipts after the copied chunks. Those with lower ids would never be sealed, or expire.
func (p *production) ledgerContinues(copied string) {
	p.t.Helper()
	p.await("EXISTS (SELECT FROM relay_state.ledger WHERE acked AND id > " + copied + ")")
}
