package evidence

import (
	"fmt"
	"strings"
	"testing"

	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// Neither a pass over the new rows nor the first slice of a sweep reads the oldest row. If they counted as sweeps that
// found no row for its segment, its receipt would expire (I11).
func TestPassOverSomeRowsLetsNoReceiptExpire(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{DDL: []string{
		`CREATE TABLE outbox (id uuid PRIMARY KEY, ` + fixture.PaddedColumns + `)`, fixture.IndexOnTime,
	}})
	s.CreatedAt = fixture.TwoDaysAgo + " + i * interval '1 s'"
	s.Deliver(1, fixture.NoAudit)
	s.Stop()
	s.AddSegments(0, 0) // seals that receipt
	s.Deliver(fixture.SweptRows, fixture.NoAudit)
	s.Stop()
	s.Exec(`DELETE FROM relay_state.slots WHERE section IN ('audit', 'position')`) // which makes a sweep due
	s.CreatedAt = "now()"
	s.Run(fixture.AuditOften, fixture.SlowSweep)
	s.Await(`coalesce((` + fixture.AuditPosition + ` -> 'sweep' ->> 'rows')::int > 0, false)`)
	auditNewRow(s, "outbox")
	if n := s.Text(`SELECT count(*) FROM relay_state.ledger WHERE id < 0`); n == "0" {
		t.Fatal("the ledger has no segment")
	}
	const unseen = `SELECT count(*) FROM relay_state.ledger WHERE id < 0 AND position('unseen' IN entries) > 0`
	if n := s.Text(unseen); n != "0" {
		t.Errorf("%s segments count as unneeded", n)
	}
}

// A standby has the rows of backdated events, and not their receipts. They lie before the short path's lookback, and
// are more than one query fetches. The repair accounts for their sequences, so it must write their receipts (I11).
func TestShortPathRecordsMessagesWhoseRowsItsLookbackOmits(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s, _ := fixture.FullScene(t)
	newest := s.Text(`SELECT max(id) FROM relay_state.ledger`)
	s.CreatedAt = fixture.TwoDaysAgo
	s.Deliver(rowset.FetchRows+1, fixture.NoAudit)
	s.CreatedAt = "now()"
	s.LoseSlot(1)
	s.Exec(`DELETE FROM relay_state.ledger WHERE id > $1::text::bigint`, newest)

	s.Relay = s.Start(fixture.Healing, "--audit-every=1h")
	sandbox.WaitFor(t, harness.Limit, "the repair ends", func() (bool, error) {
		log := s.Relay.Log()
		refused := !s.Relay.Running() || strings.Contains(log, "level=ERROR")
		return refused || strings.Contains(log, "code=slot_repaired"), nil
	})
	if s.Text(hasDuty) != "true" {
		t.Fatal("the repair has refused, or has not taken the short path")
	}
	const recorded = `SELECT count(*) FROM outbox WHERE id > $1 AND EXISTS (SELECT FROM relay_state.ledger l
		WHERE l.id > $2::text::bigint AND position(uuid_send(outbox.id) IN entries) > 0)`
	if got := s.Text(recorded, fixture.EventID(s.Written-rowset.FetchRows-2), newest); got != fmt.Sprint(rowset.FetchRows+2) {
		t.Errorf("%s of the last %d rows have an entry", got, rowset.FetchRows+2)
	}
}
