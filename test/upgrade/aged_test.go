package upgrade

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// ledgerHasHoles is true if a sequence below the highest is in the range of no chunk.
const ledgerHasHoles = `EXISTS (SELECT generate_series(1, max(last_seq)) FROM relay_state.ledger
	EXCEPT SELECT generate_series(first_seq, last_seq) FROM relay_state.ledger)`

// agedScene is an installation whose leader is either release 0.4.0 or the present version.
type agedScene struct {
	*fixture.Scene
	pg *sandbox.Postgres
}

// damagedLedger has release 0.4.0 deliver and expire until its ledger has a hole, which takes more than 17 periods of
// retention. The table keeps the last two events, and no relay runs.
func damagedLedger(t *testing.T, old string, limits func(*jetstream.StreamConfig)) agedScene {
	pg := harness.OwnPostgres(t, nil)
	s := agedScene{fixture.NewScene(t, harness.Config{
		ProductionTimeouts: true, Postgres: pg, DDL: []string{}, NoSlot: true, Stream: limits,
	}), pg}
	harness.Output(t, s.World, old, "outbox", "create")
	// Dead rows make the table a large one, whose sweep is daily. Each sweep would close the holes.
	s.Exec(`ALTER TABLE outbox SET (autovacuum_enabled = false, fillfactor = 10)`)
	s.Exec(`BEGIN; INSERT INTO outbox (topic, payload) SELECT 'a', to_jsonb(repeat('x', 800)) FROM generate_series(1, 1100); ROLLBACK`)
	harness.Output(t, s.World, old, "slot", "create")
	s.lead(old)
	for s.Text(ledgerHasHoles) == "false" {
		if s.passPeriod(); s.Written > 120 {
			t.Fatal("the release has not damaged its ledger")
		}
	}
	s.Stop()
	t.Logf("the ledger has a hole after %d periods", s.Written/2)
	return s
}

// lead replaces the leader by one of a version; "" is the present one.
func (s agedScene) lead(version string) {
	s.Stop()
	s.Relay = s.StartProgram(version, "run", "--listen=", "--audit-every=100ms", fixture.NoSweep)
	harness.Leads(s.T, s.Relay)
}

// passPeriod delivers two segments of one event each. The rows and then the receipts of the period before expire.
func (s agedScene) passPeriod() {
	s.T.Helper()
	for range 2 {
		s.Write(1)
		s.WaitConfirmed()
		s.SealSegment()
		s.Exec(`DELETE FROM outbox WHERE id < $1`, fixture.EventID(s.Written-1))
		s.Await(`NOT EXISTS (SELECT FROM relay_state.ledger WHERE acked AND last_seq < $1)`, s.Written-1)
	}
}

// expectNothingWrong checks that each event was stored once, and that no command or leader has raised an alarm.
func (s agedScene) expectNothingWrong() {
	s.T.Helper()
	s.Expect(0, fixture.Reply{"missing": 0, "unknown": 0, "rolled_back": 0, "table_rows": 2}, "verify")
	if log := s.Relay.Log(); strings.Contains(log, "code=events_") {
		s.T.Errorf("the leader has raised an alarm:\n%s", log)
	}
	s.expectEachStoredOnce()
}

func (s agedScene) expectEachStoredOnce() {
	s.T.Helper()
	if last := s.LastSequence(); last != uint64(s.Written) {
		s.T.Errorf("the stream has stored %d messages for %d events", last, s.Written)
	}
}

// inheritsAgedLedger upgrades from a ledger that release 0.4.0 has damaged.
func inheritsAgedLedger(t *testing.T, old string) {
	// The stream has the messages of the holes. After a restart, the release took them for rolled back.
	t.Run("restart", func(t *testing.T) {
		t.Parallel()
		s := damagedLedger(t, old, nil)
		// Only a slot that has changed is saved. Otherwise it sends the events again, and they get new receipts.
		s.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_flush_lsn())`, s.Slot)
		harness.StopPostgres(t, s.pg, sandbox.Fast)
		harness.StartPostgres(t, s.pg, s.World)
		s.Expect(0, fixture.Reply{"rolled_back": 0}, "verify")
		s.lead("")
		s.Await(`NOT ` + ledgerHasHoles)
		s.expectNothingWrong()
	})

	// The messages are gone, so any hole could be that of a row without evidence. The release's repair then sent nothing.
	t.Run("there and back", func(t *testing.T) {
		t.Parallel()
		s := damagedLedger(t, old, harness.LimitMessages(1))
		s.recoversWithoutGuess()
		for _, version := range []string{"", old, ""} {
			s.lead(version)
			s.SealSegment() // of what the commands have written
			s.Exec(`DELETE FROM outbox`)
			s.passPeriod()
			s.passPeriod()
			s.expectNothingWrong()

			s.LoseSlot(100)
			harness.Output(t, s.World, version, "repair", "--yes")
			s.expectEachStoredOnce()
		}
	})
}

// recoversWithoutGuess upgrades beside a row without evidence. It may be the event of a hole, or may never have been sent, and
// closing the holes must not decide that. In the end the operator abandons it.
func (s agedScene) recoversWithoutGuess() {
	s.T.Helper()
	const skipped = 1000
	s.Exec(`INSERT INTO outbox (id, topic, payload, created_at) VALUES ($1, 'a', '{}', now() - interval '1 h')`, fixture.EventID(skipped))
	s.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_flush_lsn())`, s.Slot)
	s.lead("")
	s.Await(`NOT ` + ledgerHasHoles)
	s.Expect(3, fixture.Reply{"unknown": 1, "missing": 0}, "verify")
	s.Expect(3, fixture.Reply{"sent": 0}, "repair", "--yes")
	s.PruneKeeps(skipped, skipped)
	s.Expect(0, fixture.Reply{"accepted": 1}, "accept", "--yes")
}
