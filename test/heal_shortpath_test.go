package test

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// bloatedScene is a cheap fullScene for a test that counts no reads. Its table has that size and few rows: the rest of the file
// is zeroed blocks, which PostgreSQL treats as empty pages. All events have the given created_at.
func bloatedScene(t *testing.T, createdAt string) (*scene, *sandbox.Postgres) {
	t.Helper()
	pg := ownPostgres(t, nil)
	s := newScene(t, harness.Config{Postgres: pg, DDL: []string{
		`CREATE TABLE outbox (id uuid PRIMARY KEY, topic text, payload jsonb, created_at timestamptz) WITH (autovacuum_enabled = false)`,
		`CREATE INDEX ON outbox (created_at)`,
	}})
	s.createdAt = createdAt
	s.write(3)
	s.must(os.Truncate(s.text(`current_setting('data_directory') || '/' || pg_relation_filepath('outbox')`), fullRows*rowset.BlockBytes))
	s.run(auditOften, fastSweep)
	s.await(hasPoint, s.written)
	return s, pg
}

// blocksRead returns PostgreSQL's count for the outbox and the ledger, with their indexes, once no relay runs.
func (s *scene) blocksRead() int {
	s.t.Helper()
	s.stop()
	s.awaitStatistics()
	n, err := strconv.Atoi(s.text(`SELECT sum(heap_blks_read + heap_blks_hit + idx_blks_read + idx_blks_hit)
		FROM pg_statio_user_tables WHERE relname IN ('outbox', 'ledger')`))
	s.must(err)
	return n
}

// I13: delivery resumes after the recent rows, and the sweep sends the one that the window has missed.
func TestShortPathSendsABackdatedRowLate(t *testing.T) {
	t.Parallel()
	s, _ := bloatedScene(t, "now()")
	s.stop()
	doctor := answer(s.World, "doctor", "--json")
	says(t, "doctor", doctor, "would read the rows created since")
	s.createdAt = longAgo
	s.write(1)
	backdated := s.written
	s.createdAt = "now()"
	s.loseSlot(2)
	s.run(healing, auditOften, fastSweep)
	s.relay.WaitLog("code=events_late events=1")
	s.await(`NOT ` + hasDuty)
	s.expectOnce(backdated+1, backdated+2, backdated)
	if said := doctor + s.relay.Log(); strings.Contains(said, "backdated by") {
		t.Errorf("no delivered event was backdated, and relay says:\n%s", said)
	}
}

func TestShortPathReadsNoMoreOfALargerTable(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	s, _ := fullScene(t)
	repair := func() int {
		says(t, "doctor", answer(s.World, "doctor", "--json"), "would read the rows created since")
		s.loseSlot(20)
		s.reconnect()
		before := s.blocksRead()
		s.resumesShort()
		s.expectOnce(s.written-1, s.written)
		return s.blocksRead() - before
	}
	small := repair()
	s.addHistory(2 * fullRows)
	large := repair()
	t.Logf("%d blocks of %d rows, %d of three times as many", small, fullRows, large)
	if small == 0 || small > fullRows/20 || large > small*3/2 {
		t.Errorf("the repair has read %d blocks, and %d at three times the rows", small, large)
	}
}

// The steps follow each other, because the table takes a while to fill.
func TestShortPath(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	release := buildPrograms(t, sourceOf(t, "d06f5ec")).relay
	s, _ := fullScene(t)
	loseBackdated := func() (event int) {
		s.stop()
		s.createdAt = "now() - interval '4 d'" // the sweep comes to it last
		s.write(1)
		s.createdAt, event = "now()", s.written
		s.loseSlot(1)
		return event
	}
	finishDuty := func(late int) {
		s.stop()
		s.run(auditOften, fastSweep) // the duty needs no flag
		s.relay.WaitLog(fmt.Sprintf("code=events_late events=%d", late))
		s.await(`NOT ` + hasDuty)
		s.deliver(1)
		s.await(hasPoint, s.written)
		if log := s.relay.Log(); strings.Contains(log, "level=ERROR") {
			t.Errorf("late events have raised an alarm:\n%s", log)
		}
		s.stop()
	}

	t.Log("a standby has the row of a message, and lacks its receipt")
	state := s.text(`SELECT max(id) FROM relay_state.ledger`)
	s.createdAt = longAgo
	s.deliver(1, "--audit-every=1h")
	s.createdAt = "now()"
	s.loseSlot(1)
	s.Exec(`DELETE FROM relay_state.ledger WHERE id > $1::text::bigint`, state)
	s.resumesShort()
	says(t, "the log", s.relay.Log(), "sent=1 rolled_back=0")
	s.expectOnce(s.written-1, s.written)

	t.Log("the duty outlasts a kill and a second repair, and a new leader continues the sweep")
	first := loseBackdated()
	s.resumesShort()
	s.relay.Crash()
	second := loseBackdated()
	s.resumesShort()
	s.stop()
	s.run(auditOften, slowSweep)
	s.await(`coalesce((` + position + ` -> 'sweep' ->> 'rows')::int > 0, false)`)
	s.stop()
	began := s.text(position + ` -> 'sweep' -> 'origin' ->> 'at'`)
	rows := s.text(position + ` -> 'sweep' ->> 'rows'`)
	_, status, _ := s.Do("status", "--relay=")
	if !regexp.MustCompile(`sweep +about \d+ % done, .*completing a repair`).MatchString(status) {
		t.Errorf("status does not show the sweep:\n%s", status)
	}
	s.run(auditOften, slowSweep)
	s.await(`(`+position+` -> 'sweep' ->> 'rows')::int > $1::text::int`, rows)
	if now := s.text(position + ` -> 'sweep' -> 'origin' ->> 'at'`); now != began {
		t.Errorf("the sweep of %s has begun again at %s", began, now)
	}
	finishDuty(2)
	s.expectOnce(first, second, s.written)

	t.Log("release 0.5.0 keeps and reports what is unsent")
	unsent := loseBackdated()
	s.resumesShort()
	s.stop()
	old := s.StartProgram(release, "run", "--listen=", auditOften, fastSweep, "--retention=84h")
	old.WaitLog("code=events_missing events=1")
	old.Stop()
	if s.text(`EXISTS (SELECT FROM outbox WHERE id = $1)`, eventID(unsent)) != "true" {
		t.Fatal("the unsent row is gone")
	}
	s.repairs(1)
	s.expectOnce(unsent)

	t.Log("without a duty the audit only reports, and that withdraws the point")
	s.deliver(1, auditOften, fastSweep)
	s.await(`NOT ` + hasDuty)
	s.await(hasPoint, s.written)
	s.writeUnpublished(1)
	s.relay.WaitLog("code=events_missing events=1")
	s.await(`NOT `+hasPoint, 0)
	says(t, "doctor", answer(s.World, "doctor", "--json"), "would read the whole table")
	s.stop()
	s.repairs(1)
}

func TestBackdatingWidensTheWindow(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s, pg := bloatedScene(t, "now()")
	s.createdAt = "now() - interval '30 d'"
	s.deliver(1)
	s.await(hasBackdating)
	const cause = "an event was backdated by 30 d"
	says(t, "doctor", answer(s.World, "doctor", "--json"), cause)
	s.createdAt = "now() - interval '29 d'"
	s.loseSlot(2)
	s.createdAt = "NULL"
	s.write(1)
	s.resumesShort()
	says(t, "the log", s.relay.Log(), cause)
	s.expectOnce(s.written-2, s.written-1, s.written)

	t.Log("a slot that stays after a crash")
	s.stop()
	s.Exec(`DELETE FROM relay_state.slots WHERE section = 'duty'`)
	s.createdAt = "now()"
	s.deliver(1)
	s.stop()
	// Unless its position is on disk, the slot falls back to where relay created it, and needs no comparison.
	s.Exec(`SELECT pg_replication_slot_advance(slot_name, confirmed_flush_lsn) FROM pg_replication_slots`)
	s.Exec(`CHECKPOINT`)
	s.write(1)
	stopPostgres(t, pg, sandbox.Immediate)
	startPostgres(t, pg, s.World)
	s.resumesShort()
	s.await(hasDuty)
	s.expectOnce(s.written)
}

// An application that writes its local time into created_at backdates every event. A bound on the window would send them late.
func TestEventsFiveHoursOldKeepTheirOrder(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s, _ := bloatedScene(t, "clock_timestamp() - interval '5 h'")
	s.deliver(1)
	s.await(hasBackdating)
	s.stop()
	for range 20 {
		s.write(100)
	}
	s.loseSlot(1)
	s.resumesShort()
	s.deliver(10)
	s.stop()
	s.run(auditOften, fastSweep)
	s.await(`NOT ` + hasDuty)
	s.ExpectIDs(eventIDs(1, s.written))
}

// After a pause of the audit, the new rows are more than one slice.
func TestAuditCatchesUpInSlices(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	s := newScene(t, harness.Config{})
	s.auditNewRow("outbox")
	s.stop()
	s.createdAt = "clock_timestamp()"
	s.writeUnpublished(1)
	s.deliver(rowset.SliceRows*3/2, "--audit-every=1h", noSweep)
	s.stop()
	s.writeUnpublished(1)
	s.run(auditOften, noSweep)
	s.relay.WaitLog("code=events_missing events=2")
}

func TestRepairNamesTheWALCap(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{Postgres: ownPostgres(t, map[string]string{"max_slot_wal_keep_size": "32MB"})})
	s.loseSlot(2)
	writer := connect(t, s.World)
	var once sync.Once
	s.NATSProxy.OnNATS(func(m sandbox.NATSMessage) sandbox.Action {
		if m.Subject == s.Subject("a") {
			once.Do(func() {
				for range 5 {
					if _, err := writer.Exec(t.Context(), `SELECT pg_logical_emit_message(false, '', ''), pg_switch_wal(); CHECKPOINT`); err != nil {
						t.Error(err)
					}
				}
			})
		}
		return sandbox.Forward
	})
	said := answer(s.World, "repair", "--yes")
	fix := regexp.MustCompile(`ALTER SYSTEM [^;]*;`).FindString(said)
	if says(t, "repair", said, "max_slot_wal_keep_size (32 MB)"); fix == "" {
		t.Fatalf("no statement in:\n%s", said)
	}
	s.Exec(fix)
	s.expect(0, reply{"sent": 0, "slot_created": true}, "repair", "--yes")
	s.ExpectIDs(eventIDs(1, 2))
}
