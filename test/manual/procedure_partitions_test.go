package manual

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// hasPartition is an SQL condition on the partition of some days after today.
func hasPartition(today time.Time, days int) string {
	return "to_regclass('" + today.AddDate(0, 0, days).Format("outbox_p20060102") + "') IS NOT NULL"
}

// dropPartitionsFrom makes it as if nobody had added the partitions from some days after today on.
func (p *production) dropPartitionsFrom(today time.Time, days int) {
	p.t.Helper()
	for _, name := range p.column(p.pool, "SELECT relid::text FROM pg_partition_tree('outbox') WHERE isleaf") {
		if name >= today.AddDate(0, 0, days).Format("outbox_p20060102") {
			p.exec("DROP TABLE " + name)
		}
	}
}

// placeInOldPartition gives the leader a partition to drop, whose events are delivered.
func (p *production) placeInOldPartition(today time.Time) {
	p.t.Helper()
	p.exec("BEGIN; SET LOCAL ROLE " + p.column(p.pool, "SELECT relowner::regrole::text FROM pg_class WHERE oid = 'outbox'::regclass")[0] + ";" +
		fixture.DaysDDL(p.t, today, -5, -5) + "COMMIT")
	p.place(20, today.AddDate(0, 0, -5).Format("'2006-01-02 +00'"))
}

func TestProcedurePartitions(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	p, today := followChecklist(t, checklist{partitioned: true}), time.Now().UTC()
	p.stopRelays()
	p.dropPartitionsFrom(today, 2)
	p.placeInOldPartition(today)
	p.startRelays()
	p.await(hasPartition(today, 14) + " AND NOT " + hasPartition(today, -5))
	p.judge(aftermath{})
	if log := p.log(); strings.Contains(log, "partitions_end") || strings.Contains(log, "retention_failed") {
		t.Error("the leader has complained")
	}
}

// The table belongs to the administrator who has created it, and relay's role has only the grants of a plain table.
func TestProcedurePartitionsRunOut(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	p, today := followChecklist(t, checklist{partitioned: true}), time.Now().UTC()
	p.stopWriters()
	p.asAdmin("REASSIGN OWNED BY outbox_owner TO CURRENT_USER; DROP OWNED BY outbox_owner; DROP ROLE outbox_owner")
	p.outputHas("relay doctor", 0, "role relay cannot add", "role relay cannot drop")
	p.dropPartitionsFrom(today, 2)
	p.outputHas("relay status", 0, "the partitions of table public.outbox end in")

	p.await(`EXISTS (SELECT FROM relay_state.ledger WHERE last_seq = ` + strconv.FormatInt(p.placed.Load(), 10) + `)`)
	p.stopRelays()
	p.placeInOldPartition(today)
	p.dropPartitionsFrom(today, -1)
	p.startRelays()
	p.outputHas("relay status", 3, "inserts fail")
	p.outputHas("relay doctor", 3, "inserts fail")

	var advice []string
	sandbox.WaitFor(t, harness.Limit, "the leader logs the end of the partitions", func() (bool, error) {
		advice = regexp.MustCompile(`level=ERROR msg="the partitions have ended.* fix="(.*)" runbook`).FindStringSubmatch(p.log())
		return advice != nil, nil
	})
	p.asAdmin(advice[1])
	p.await(hasPartition(today, 14)) // without a restart, and not an hour later
	p.startWriters()
	p.succeeds("relay outbox prune --older-than 72h")
	p.await("NOT " + hasPartition(today, -5))
	p.await("NOT pg_has_role('relay', 'administrator', 'MEMBER')")
	p.asAdmin("GRANT outbox_owner TO migrator")
	p.judge(aftermath{})
}

func (p *production) outputHas(line string, wantCode int, texts ...string) {
	p.t.Helper()
	code, output := p.run(line)
	output = strings.Join(strings.Fields(output), " ")
	if code != wantCode || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(output, text) }) {
		p.t.Errorf("%s exits with %d, want %d and %q", line, code, wantCode, texts)
	}
}

// The swap happens under traffic, and with a backlog if no relay runs.
func TestProcedureConvertToPartitions(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	for name, c := range map[string]struct {
		backlog bool
		major   int
	}{
		"beside a leader": {major: sandbox.PG(t).Major()},
		"with a backlog":  {backlog: true, major: majorBefore16(t)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			// Under a single server's --confirm-delay, the repair would wait for the slot.
			p := followChecklist(t, checklist{cluster: c.backlog, postgres: emptyPostgres(t, c.major)})
			p.outlastDuplicateWindow()
			if c.backlog {
				p.stopRelays()
			}
			p.more(10)
			p.open("retention.md", "Convert a live outbox")
			ddl, file, _ := strings.Cut(p.quoted("relay outbox ddl"), " > ")
			p.next("```sql")
			script, rest, _ := strings.Cut(p.rest, "```")
			p.rest = rest
			p.asAdmin(strings.Replace(script, `\i `+file, p.succeeds(ddl), 1))
			p.more(10)
			if c.backlog {
				p.startRelays()
			}
			sandbox.WaitFor(t, harness.Limit, "status reports the gap", func() (bool, error) {
				_, output := p.run("relay status --json")
				return strings.Contains(output, `"slot_gap"`), nil
			})
			stored := p.quoted("the stored set-up")
			sandbox.WaitFor(t, harness.Limit, "the leader stores both tables in the set-up", func() (bool, error) {
				return strings.Contains(p.log(), stored), nil
			})
			p.succeeds(p.quoted("relay repair"))
			p.judge(aftermath{})

			p.outlastDuplicateWindow()
			sandbox.WaitFor(t, harness.Limit, "retention empties the old table", func() (bool, error) {
				p.succeeds("relay outbox prune --older-than 1s")
				return len(p.column(p.pool, "SELECT id::text FROM outbox_old")) == 0, nil
			})
			p.asOwner(p.quoted("DROP TABLE"))
			p.succeeds(p.quoted("relay setup"))
			sandbox.WaitFor(t, harness.Limit, "the standby forgets the old table, too", func() (bool, error) {
				return strings.Count(p.log(), `"restarting with the stored set-up" changes="tables \"public.outbox\" instead`) == 2, nil
			})
			p.judge(aftermath{})
		})
	}
}
