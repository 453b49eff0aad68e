package test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// Neither a pass over the new rows nor the first slice of a sweep reads the oldest row. If they counted as sweeps that
// found no row for its segment, its receipt would expire (I11).
func TestPassOverSomeRowsLetsNoReceiptExpire(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{DDL: []string{
		`CREATE TABLE outbox (id uuid PRIMARY KEY, ` + paddedColumns + `)`, indexOnTime,
	}})
	s.createdAt = twoDaysAgo + " + i * interval '1 s'"
	s.deliver(1, noAudit)
	s.stop()
	s.addSegments(0, 0) // seals that receipt
	s.deliver(sweptRows, noAudit)
	s.stop()
	s.Exec(`DELETE FROM relay_state.slots WHERE section IN ('audit', 'position')`) // which makes a sweep due
	s.createdAt = "now()"
	s.run(auditOften, slowSweep)
	s.await(`coalesce((` + position + ` -> 'sweep' ->> 'rows')::int > 0, false)`)
	s.auditNewRow("outbox")
	if n := s.text(`SELECT count(*) FROM relay_state.ledger WHERE id < 0`); n == "0" {
		t.Fatal("the ledger has no segment")
	}
	const unseen = `SELECT count(*) FROM relay_state.ledger WHERE id < 0 AND position('unseen' IN entries) > 0`
	if n := s.text(unseen); n != "0" {
		t.Errorf("%s segments count as unneeded", n)
	}
}

// A standby has the rows of backdated events, and not their receipts. They lie before the short path's lookback, and
// are more than one query fetches. The repair accounts for their sequences, so it must write their receipts (I11).
func TestShortPathRecordsMessagesWhoseRowsItsLookbackOmits(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s, _ := fullScene(t)
	newest := s.text(`SELECT max(id) FROM relay_state.ledger`)
	s.createdAt = twoDaysAgo
	s.deliver(rowset.FetchRows+1, noAudit)
	s.createdAt = "now()"
	s.loseSlot(1)
	s.Exec(`DELETE FROM relay_state.ledger WHERE id > $1::text::bigint`, newest)

	s.relay = s.Start(healing, "--audit-every=1h")
	sandbox.WaitFor(t, harness.Limit, "the repair ends", func() (bool, error) {
		log := s.relay.Log()
		refused := !s.relay.Running() || strings.Contains(log, "level=ERROR")
		return refused || strings.Contains(log, "code=slot_repaired"), nil
	})
	if s.text(hasDuty) != "true" {
		t.Fatal("the repair has refused, or has not taken the short path")
	}
	const recorded = `SELECT count(*) FROM outbox WHERE id > $1 AND EXISTS (SELECT FROM relay_state.ledger l
		WHERE l.id > $2::text::bigint AND position(uuid_send(outbox.id) IN entries) > 0)`
	if got := s.text(recorded, eventID(s.written-rowset.FetchRows-2), newest); got != fmt.Sprint(rowset.FetchRows+2) {
		t.Errorf("%s of the last %d rows have an entry", got, rowset.FetchRows+2)
	}
}
