package harness

import (
	"fmt"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/sandbox"
)

// ConfirmedLSN returns the slot's confirmed LSN.
func (w *World) ConfirmedLSN() pglogrepl.LSN {
	w.t.Helper()
	return w.LSN("SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = $1", w.Slot)
}

// LSN returns the result of a query for one LSN.
func (w *World) LSN(sql string, args ...any) pglogrepl.LSN {
	w.t.Helper()
	var text string
	if err := w.Conn.QueryRow(w.t.Context(), "SELECT ("+sql+")::text", args...).Scan(&text); err != nil {
		w.t.Fatalf("%s: %v", sql, err)
	}
	lsn, err := pglogrepl.ParseLSN(text)
	if err != nil {
		w.t.Fatal(err)
	}
	return lsn
}

// WaitConfirmed waits until everything is confirmed that PostgreSQL has flushed by now.
func (w *World) WaitConfirmed() {
	w.t.Helper()
	now := w.LSN("SELECT pg_current_wal_flush_lsn()")
	// While a repair replaces the slot, it is missing for a moment, and then has no position yet.
	const confirmed = "coalesce((SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = $1), '0/0')"
	sandbox.WaitFor(w.t, Limit, "confirmed LSN reaches "+now.String(), func() (bool, error) {
		return w.LSN(confirmed, w.Slot) >= now, nil
	})
	if w.watch != nil { // a test may now end the session, before the watch has taken another sample
		w.watch.readSlot(w.t.Context(), w.Conn)
	}
}

// WaitRecorded waits until the ledger has a receipt for the stream's last message. A confirmation does not prove that,
// because a slow or failed write of receipts holds it back only briefly. Without a ledger it returns at once.
func (w *World) WaitRecorded() {
	w.t.Helper()
	if !w.holds(`to_regclass('relay_state.ledger') IS NOT NULL`) {
		return
	}
	const recorded = `EXISTS (SELECT FROM relay_state.ledger WHERE slot = $1 AND stream = $2 AND last_seq = $3)`
	info := w.Stream().CachedInfo()
	last := info.State.LastSeq
	sandbox.WaitFor(w.t, Limit, fmt.Sprintf("the ledger has sequence %d", last), func() (bool, error) {
		return w.holds(recorded, w.Slot, int64(ledger.IDOf(info.Created)), last), nil
	})
}

// WaitSlotFree waits until no walsender holds the slot. [Relay.Stop] does that itself, but the walsender of a relay
// that has crashed, has ended by itself or has run in the test's process can outlive it.
func (w *World) WaitSlotFree() {
	w.t.Helper()
	sandbox.WaitFor(w.t, Limit, "the slot is free", func() (bool, error) {
		return w.holds(`NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1 AND active)`, w.Slot), nil
	})
}

// holds returns the value of a condition in SQL.
func (w *World) holds(condition string, args ...any) (yes bool) {
	w.t.Helper()
	if err := w.Conn.QueryRow(w.t.Context(), "SELECT "+condition, args...).Scan(&yes); err != nil {
		w.t.Fatalf("%s: %v", condition, err)
	}
	return yes
}
