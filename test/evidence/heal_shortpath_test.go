package evidence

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
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/releases"
)

// bloatedScene is a cheap fixture.FullScene for a test that counts no reads. Its table has that size and few rows: the rest of the file
// is zeroed blocks, which PostgreSQL treats as empty pages. All events have the given created_at.
func bloatedScene(t *testing.T, createdAt string) (*fixture.Scene, *sandbox.Postgres) {
	t.Helper()
	pg := harness.OwnPostgres(t, nil)
	s := fixture.NewScene(t, harness.Config{Postgres: pg, DDL: []string{
		`CREATE TABLE outbox (id uuid PRIMARY KEY, topic text, payload jsonb, created_at timestamptz) WITH (autovacuum_enabled = false)`,
		`CREATE INDEX ON outbox (created_at)`,
	}})
	s.CreatedAt = createdAt
	s.Write(3)
	s.Must(os.Truncate(s.Text(`current_setting('data_directory') || '/' || pg_relation_filepath('outbox')`), fixture.FullRows*rowset.BlockBytes))
	s.Run(fixture.AuditOften, fixture.FastSweep)
	s.Await(fixture.HasPoint, s.Written)
	return s, pg
}

// blocksRead returns PostgreSQL's count for the outbox and the ledger, with their indexes, once no relay runs.
func blocksRead(s *fixture.Scene) int {
	s.T.Helper()
	s.Stop()
	s.AwaitStatistics()
	n, err := strconv.Atoi(s.Text(`SELECT sum(heap_blks_read + heap_blks_hit + idx_blks_read + idx_blks_hit)
		FROM pg_statio_user_tables WHERE relname IN ('outbox', 'ledger')`))
	s.Must(err)
	return n
}

// I13: delivery resumes after the recent rows, and the sweep sends the one that the window has missed.
func TestShortPathSendsABackdatedRowLate(t *testing.T) {
	t.Parallel()
	s, _ := bloatedScene(t, "now()")
	s.Stop()
	doctor := harness.Answer(s.World, "doctor", "--json")
	harness.Says(t, "doctor", doctor, "would read the rows created since")
	s.CreatedAt = longAgo
	s.Write(1)
	backdated := s.Written
	s.CreatedAt = "now()"
	s.LoseSlot(2)
	s.Run(fixture.Healing, fixture.AuditOften, fixture.FastSweep)
	s.Relay.WaitLog("code=events_late events=1")
	s.Await(`NOT ` + hasDuty)
	s.ExpectOnce(backdated+1, backdated+2, backdated)
	if said := doctor + s.Relay.Log(); strings.Contains(said, "backdated by") {
		t.Errorf("no delivered event was backdated, and relay says:\n%s", said)
	}
}

func TestShortPathReadsNoMoreOfALargerTable(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	s, _ := fixture.FullScene(t)
	repair := func() int {
		harness.Says(t, "doctor", harness.Answer(s.World, "doctor", "--json"), "would read the rows created since")
		s.LoseSlot(20)
		reconnect(s)
		before := blocksRead(s)
		s.ResumesShort()
		s.ExpectOnce(s.Written-1, s.Written)
		return blocksRead(s) - before
	}
	small := repair()
	s.AddHistory(2 * fixture.FullRows)
	large := repair()
	t.Logf("%d blocks of %d rows, %d of three times as many", small, fixture.FullRows, large)
	if small == 0 || small > fixture.FullRows/20 || large > small*3/2 {
		t.Errorf("the repair has read %d blocks, and %d at three times the rows", small, large)
	}
}

// The steps follow each other, because the table takes a while to fill.
func TestShortPath(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	release := releases.Named("0.5.0").Unpack(t).BuildRelay(t)
	s, _ := fixture.FullScene(t)
	loseBackdated := func() (event int) {
		s.Stop()
		s.CreatedAt = "now() - interval '4 d'" // the sweep comes to it last
		s.Write(1)
		s.CreatedAt, event = "now()", s.Written
		s.LoseSlot(1)
		return event
	}
	finishDuty := func(late int) {
		s.Stop()
		s.Run(fixture.AuditOften, fixture.FastSweep) // the duty needs no flag
		s.Relay.WaitLog(fmt.Sprintf("code=events_late events=%d", late))
		s.Await(`NOT ` + hasDuty)
		s.Deliver(1)
		s.Await(fixture.HasPoint, s.Written)
		if log := s.Relay.Log(); strings.Contains(log, "level=ERROR") {
			t.Errorf("late events have raised an alarm:\n%s", log)
		}
		s.Stop()
	}

	t.Log("a standby has the row of a message, and lacks its receipt")
	state := s.Text(`SELECT max(id) FROM relay_state.ledger`)
	s.CreatedAt = longAgo
	s.Deliver(1, "--audit-every=1h")
	s.CreatedAt = "now()"
	s.LoseSlot(1)
	s.Exec(`DELETE FROM relay_state.ledger WHERE id > $1::text::bigint`, state)
	s.ResumesShort()
	harness.Says(t, "the log", s.Relay.Log(), "sent=1 rolled_back=0")
	s.ExpectOnce(s.Written-1, s.Written)

	t.Log("the duty outlasts a kill and a second repair, and a new leader continues the sweep")
	first := loseBackdated()
	s.ResumesShort()
	s.Relay.Crash()
	second := loseBackdated()
	s.ResumesShort()
	s.Stop()
	s.Run(fixture.AuditOften, fixture.SlowSweep)
	s.Await(`coalesce((` + fixture.AuditPosition + ` -> 'sweep' ->> 'rows')::int > 0, false)`)
	s.Stop()
	began := s.Text(fixture.AuditPosition + ` -> 'sweep' -> 'origin' ->> 'at'`)
	rows := s.Text(fixture.AuditPosition + ` -> 'sweep' ->> 'rows'`)
	_, status, _ := s.Do("status", "--relay=")
	if !regexp.MustCompile(`sweep +about \d+ % done, .*completing a repair`).MatchString(status) {
		t.Errorf("status does not show the sweep:\n%s", status)
	}
	s.Run(fixture.AuditOften, fixture.SlowSweep)
	s.Await(`(`+fixture.AuditPosition+` -> 'sweep' ->> 'rows')::int > $1::text::int`, rows)
	if now := s.Text(fixture.AuditPosition + ` -> 'sweep' -> 'origin' ->> 'at'`); now != began {
		t.Errorf("the sweep of %s has begun again at %s", began, now)
	}
	finishDuty(2)
	s.ExpectOnce(first, second, s.Written)

	t.Log("release 0.5.0 keeps and reports what is unsent")
	unsent := loseBackdated()
	s.ResumesShort()
	s.Stop()
	old := s.StartProgram(release, "run", "--listen=", fixture.AuditOften, fixture.FastSweep, "--retention=84h")
	old.WaitLog("code=events_missing events=1")
	old.Stop()
	if s.Text(`EXISTS (SELECT FROM outbox WHERE id = $1)`, fixture.EventID(unsent)) != "true" {
		t.Fatal("the unsent row is gone")
	}
	s.Repairs(1)
	s.ExpectOnce(unsent)

	t.Log("without a duty the audit only reports, and that withdraws the point")
	s.Deliver(1, fixture.AuditOften, fixture.FastSweep)
	s.Await(`NOT ` + hasDuty)
	s.Await(fixture.HasPoint, s.Written)
	s.WriteUnpublished(1)
	s.Relay.WaitLog("code=events_missing events=1")
	s.Await(`NOT `+fixture.HasPoint, 0)
	harness.Says(t, "doctor", harness.Answer(s.World, "doctor", "--json"), "would read the whole table")
	s.Stop()
	s.Repairs(1)
}

func TestBackdatingWidensTheWindow(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s, pg := bloatedScene(t, "now()")
	s.CreatedAt = "now() - interval '30 d'"
	s.Deliver(1)
	s.Await(hasBackdating)
	const cause = "an event was backdated by 30 d"
	harness.Says(t, "doctor", harness.Answer(s.World, "doctor", "--json"), cause)
	s.CreatedAt = "now() - interval '29 d'"
	s.LoseSlot(2)
	s.CreatedAt = "NULL"
	s.Write(1)
	s.ResumesShort()
	harness.Says(t, "the log", s.Relay.Log(), cause)
	s.ExpectOnce(s.Written-2, s.Written-1, s.Written)

	t.Log("a slot that stays after a crash")
	s.Stop()
	s.Exec(`DELETE FROM relay_state.slots WHERE section = 'duty'`)
	s.CreatedAt = "now()"
	s.Deliver(1)
	s.Stop()
	// Unless its position is on disk, the slot falls back to where relay created it, and needs no comparison.
	s.Exec(`SELECT pg_replication_slot_advance(slot_name, confirmed_flush_lsn) FROM pg_replication_slots`)
	s.Exec(`CHECKPOINT`)
	s.Write(1)
	harness.StopPostgres(t, pg, sandbox.Immediate)
	harness.StartPostgres(t, pg, s.World)
	s.ResumesShort()
	s.Await(hasDuty)
	s.ExpectOnce(s.Written)
}

// An application that writes its local time into created_at backdates every event. A bound on the window would send them late.
func TestEventsFiveHoursOldKeepTheirOrder(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s, _ := bloatedScene(t, "clock_timestamp() - interval '5 h'")
	s.Deliver(1)
	s.Await(hasBackdating)
	s.Stop()
	for range 20 {
		s.Write(100)
	}
	s.LoseSlot(1)
	s.ResumesShort()
	s.Deliver(10)
	s.Stop()
	s.Run(fixture.AuditOften, fixture.FastSweep)
	s.Await(`NOT ` + hasDuty)
	s.ExpectIDs(fixture.EventIDs(1, s.Written))
}

// After a pause of the audit, the new rows are more than one slice.
func TestAuditCatchesUpInSlices(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	s := fixture.NewScene(t, harness.Config{})
	auditNewRow(s, "outbox")
	s.Stop()
	s.CreatedAt = "clock_timestamp()"
	s.WriteUnpublished(1)
	s.Deliver(rowset.SliceRows*3/2, "--audit-every=1h", fixture.NoSweep)
	s.Stop()
	s.WriteUnpublished(1)
	s.Run(fixture.AuditOften, fixture.NoSweep)
	s.Relay.WaitLog("code=events_missing events=2")
}

func TestRepairNamesTheWALCap(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{Postgres: harness.OwnPostgres(t, map[string]string{"max_slot_wal_keep_size": "32MB"})})
	s.LoseSlot(2)
	writer := harness.Connect(t, s.World)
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
	said := harness.Answer(s.World, "repair", "--yes")
	fix := regexp.MustCompile(`ALTER SYSTEM [^;]*;`).FindString(said)
	if harness.Says(t, "repair", said, "max_slot_wal_keep_size (32 MB)"); fix == "" {
		t.Fatalf("no statement in:\n%s", said)
	}
	s.Exec(fix)
	s.Expect(0, fixture.Reply{"sent": 0, "slot_created": true}, "repair", "--yes")
	s.ExpectIDs(fixture.EventIDs(1, 2))
}
