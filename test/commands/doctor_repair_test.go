package commands

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// repairFlags are those of the production checklist.
const repairFlags = "--on-slot-lost=repair --retention=72h --yield-after=10s"

// check returns the worst finding of doctor on a topic, or the zero Finding.
func (w *world) check(flags, about string) (worst finding.Finding) {
	w.t.Helper()
	var report struct{ Checks finding.List }
	got := relay(w.t, w.env, "doctor --json "+flags)
	if err := json.Unmarshal([]byte(got.stdout), &report); err != nil {
		w.t.Fatalf("%v: %+v", err, got)
	}
	for _, f := range report.Checks {
		if f.About == about && f.Level >= worst.Level {
			worst = f
		}
	}
	return worst
}

// tightWorld has a server of its own, with room for two slots, and a role with the checklist's privileges. Slots
// and connections are scarce there, so every command must be followed by awaitSessions.
type tightWorld struct {
	*world
	pg   *sandbox.Postgres
	role string
}

// newTightWorld returns a world in which a relay has led with the checklist's flags, and has stopped.
func newTightWorld(t *testing.T) tightWorld {
	t.Helper()
	pg := harness.OwnPostgres(t, map[string]string{"max_replication_slots": "2"})
	w := tightWorld{pg: pg, world: newBareWorld(t, sandbox.DatabaseOn(t, pg), sandbox.JetStream(t).URL())}
	w.must("setup")
	w.role = w.useRoleWithoutTables()
	w.exec(`GRANT SELECT, DELETE ON outbox TO ` + w.role)
	leader := w.start(strings.Fields("run " + repairFlags)...)
	sandbox.WaitFor(t, 20*time.Second, "the leader records its flags", func() (bool, error) {
		return w.world.check("--production", "automatic_repair").Text != "", errors.New(leader.log.String())
	})
	leader.stop()
	w.awaitSessions()
	return w
}

// script runs SQL in which {role} and {database} stand for the world's.
func (w tightWorld) script(sql string) {
	w.t.Helper()
	w.world.script(strings.NewReplacer("{role}", w.role, "{database}", w.conn.Config().Database).Replace(sql))
}

// awaitSessions waits until the sessions of earlier commands have ended. A session outlives its client by a moment, in
// which it counts against a connection limit and keeps its temporary slot, such as the copy that doctor reads.
func (w tightWorld) awaitSessions() {
	w.t.Helper()
	// PostgreSQL 14 drops a temporary slot only after its session has left pg_stat_activity. A physical one is the
	// test's own.
	const endedSQL = `SELECT NOT EXISTS (SELECT FROM pg_stat_activity WHERE usename = $1)
		AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE temporary AND slot_type = 'logical')`
	sandbox.WaitFor(w.t, 20*time.Second, "the role's sessions end", func() (ended bool, err error) {
		err = w.conn.QueryRow(w.t.Context(), endedSQL, w.role).Scan(&ended)
		return ended, err
	})
}

// check is [world.check], and waits for the end of doctor's sessions.
func (w tightWorld) check(flags, about string) finding.Finding {
	w.t.Helper()
	worst := w.world.check(flags, about)
	w.awaitSessions()
	return worst
}

// repairUntil loses the slot and an event, and runs relays until one of them or PostgreSQL has logged a text. It then
// stops them, and reports whether there is a slot again.
func (w tightWorld) repairUntil(relays int, text string) (repaired bool) {
	w.t.Helper()
	w.exec(`SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = $1`, w.slot)
	w.insert(1)
	earlier, err := w.pg.Log()
	sandbox.Require(w.t, err)
	var running []*background
	for range relays {
		running = append(running, w.start(strings.Fields("run "+repairFlags)...))
	}
	sandbox.WaitFor(w.t, 90*time.Second, text, func() (bool, error) {
		logs, err := w.pg.Log()
		logs = strings.TrimPrefix(logs, earlier)
		for _, r := range running {
			logs += r.log.String()
		}
		return strings.Contains(logs, text), errors.Join(err, errors.New(logs))
	})
	for _, r := range running {
		r.stop()
	}
	w.awaitSessions()
	const slotExists = `SELECT count(*) = 1 FROM pg_replication_slots WHERE slot_name = $1`
	sandbox.Require(w.t, w.conn.QueryRow(w.t.Context(), slotExists, w.slot).Scan(&repaired))
	return repaired
}

// repairs checks that the checklist's two relays recreate a lost slot, and that no event is missing then.
func (w tightWorld) repairs() {
	w.t.Helper()
	w.repairUntil(2, "the slot was lost, and is recreated")
	shows(w.t, w.must("verify"), "BALANCED")
	w.awaitSessions()
}

// predicts checks that both of doctor's lines on the automatic repair agree, and returns that of --production.
func (w tightWorld) predicts(works bool, says string) finding.Finding {
	w.t.Helper()
	verdict := w.check("--production", "automatic_repair")
	prediction := w.check("", "failover_repair").Text
	level := finding.Fail
	if works {
		level = finding.OK
	}
	agrees := verdict.Level == level && strings.Contains(prediction, "? yes") == works
	if !agrees || !strings.Contains(prediction, says) {
		w.t.Errorf("want that the repair works: %t, and %q; got %+v and %q", works, says, verdict, prediction)
	}
	return verdict
}

// repairObstacle is a fault that keeps the automatic repair from working.
type repairObstacle struct {
	cause  string // the SQL that makes it
	says   string // in doctor's prediction
	logged string // by relay or PostgreSQL, when the repair meets it
	plain  string // the check of plain doctor that warns, if any
	cure   string // the SQL to run instead of the printed fix, if that needs a restart
}

// meets holds doctor's verdict on an obstacle against a real repair, before and after the fix.
func (w tightWorld) meets(o repairObstacle) {
	w.t.Helper()
	w.script(o.cause)
	verdict := w.predicts(false, o.says)
	if o.plain != "" {
		if plain := w.check("", o.plain); plain.Level != finding.Warn || !strings.Contains(plain.Text, o.says) {
			w.t.Errorf("after %s, plain doctor says %+v", o.cause, plain)
		}
	}
	if w.repairUntil(1, o.logged) {
		w.t.Errorf("after %s, the repair works", o.cause)
	}
	w.pasteSQLOf(cmp.Or(o.cure, verdict.Fix))
	w.repairs()
	w.predicts(true, "")
}

// connectionsNeeded returns the number that doctor names, which depends on PostgreSQL's minor release.
func (w tightWorld) connectionsNeeded() int {
	w.t.Helper()
	w.script(`ALTER ROLE {role} CONNECTION LIMIT 3`)
	_, number, _ := strings.Cut(w.predicts(false, "connection limit").Text, "a repair needs ")
	var need int
	_, err := fmt.Sscan(number, &need)
	sandbox.Require(w.t, err)
	return need
}

func TestDoctorPredictsTheRepair(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newTightWorld(t)
	w.meets(repairObstacle{
		cause: `ALTER ROLE {role} SET default_transaction_read_only = on`,
		says:  "default_transaction_read_only", logged: "read-only transaction", plain: "state",
	})
	w.meets(repairObstacle{
		cause: `SELECT pg_create_physical_replication_slot('other')`,
		says:  "replication slots", logged: "replication slots on", plain: "replication_slots",
		cure: `SELECT pg_drop_replication_slot('other')`,
	})

	w.script(`SELECT pg_create_physical_replication_slot('backup', false, true)`)
	w.predicts(true, "temporary")
	w.script(`SELECT pg_drop_replication_slot('backup')`)

	w.script(fmt.Sprint(`ALTER ROLE {role} CONNECTION LIMIT `, w.connectionsNeeded()))
	w.predicts(true, "")
	w.repairs()
}

// With one connection too few, the repair gives its receipts up after half a minute, and then succeeds.
func TestDoctorOnlyWarnsOfALimitThatDelaysTheRepair(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	w := newTightWorld(t)
	w.script(fmt.Sprint(`ALTER ROLE {role} CONNECTION LIMIT `, w.connectionsNeeded()-1))
	if got := w.check("--production", "automatic_repair"); got.Level != finding.Warn || !strings.Contains(got.Text, "takes longer") {
		t.Errorf("doctor says %+v", got)
	}
	if !w.repairUntil(1, "the slot was lost, and is recreated") {
		t.Error("there is no slot")
	}
}

func TestDoctorPredictsTheRepairInRarerCases(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	w := newTightWorld(t)
	for _, o := range []repairObstacle{
		{
			cause: fmt.Sprint(`ALTER ROLE {role} CONNECTION LIMIT `, w.connectionsNeeded()-2),
			says:  "connection limit", logged: "too many connections for role",
		},
		{
			cause: `ALTER DATABASE {database} CONNECTION LIMIT 3`,
			says:  "connection limit", logged: "too many connections for database",
		},
		{
			cause: `ALTER DATABASE {database} SET default_transaction_read_only = on`,
			says:  "default_transaction_read_only", logged: "read-only transaction", plain: "state",
		},
		{
			cause: `ALTER TABLE relay_state.slots ENABLE ROW LEVEL SECURITY`,
			says:  "row level security", logged: "does not recreate it", plain: "state",
		},
	} {
		w.meets(o)
	}

	w.script(`ALTER ROLE {role} SUPERUSER CONNECTION LIMIT 1; ALTER DATABASE {database} CONNECTION LIMIT 1;
		ALTER DATABASE {database} RESET ALL`)
	w.predicts(true, "")
	w.repairs()
}

// A grant would not bring the table back.
func TestDoctorNamesAMissingLedger(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	w.exec(`DROP TABLE relay_state.ledger`)
	found := w.check("", "state")
	shows(t, result{stdout: found.Text}, "relay_state.ledger does not exist")
	w.pasteSQLOf(found.Fix)
	if after := w.check("", "state"); after.Level != finding.OK {
		t.Errorf("after the fix: %+v", after)
	}
}
