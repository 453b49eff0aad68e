package reconcile

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"math"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/ledger"
	"github.com/relay/relay/internal/mark"
	"github.com/relay/relay/internal/quote"
	"github.com/relay/relay/internal/state"
	"github.com/relay/relay/internal/verdict"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// pruned is the last message whose row relay's retention has released for deletion.
type pruned struct {
	Stream   ledger.StreamID `json:"stream"`
	Sequence uint64          `json:"sequence"`
}

func prunedSection() state.Section[pruned] { return state.Section[pruned]{Name: "pruned", Version: 1} }

// NotePruned records that retention is about to delete the row of the message at a sequence, the highest of its pass.
// Otherwise an outbox that retention has emptied would look like one whose rows are deleted at once.
func (c *Comparison) NotePruned(ctx context.Context, sequence uint64) error {
	if sequence == 0 || c.NoLedger != nil {
		return nil
	}
	return optional(prunedSection().Update(ctx, c.ledger.Conn, c.Slot.Slot, func(r *state.Record[pruned]) error {
		if r.Value.Stream != c.streamID() || r.Value.Sequence < sequence {
			r.Value = pruned{c.streamID(), sequence}
		}
		return nil
	}))
}

// delivered is an event that the slot or a repair has stored.
type delivered struct {
	sequence  uint64 // 0 if there is none
	key       stream.Key
	id        string // empty if its message is gone
	committed time.Time
}

// KeepsRows collects the evidence about whether the tables keep their rows, apart from that about a gap. It also returns the
// commit time of the last delivered event, zero if that is not known.
func (c *Comparison) KeepsRows(ctx context.Context) (rows mark.Rows, lastCommit time.Time, err error) {
	last, err := c.lastDelivered(ctx)
	if err != nil {
		return rows, lastCommit, err
	}
	rows.Named = last.sequence != 0
	if rows.Named {
		if rows.LastKept, err = c.hasRowByNow(ctx, last); err != nil {
			return rows, lastCommit, err
		}
	} else {
		last.sequence = c.Observed.LastSeq
		rows.Fewer = c.Rows() < c.Observed.LastSeq-c.Observed.Messages
	}
	if rows.LastKept && c.SlotGone && !c.State.Outage(c.Slot).Gap { // no further evidence changes the verdict
		return rows, last.committed, nil
	}
	if c.NoLedger == nil {
		r, err := prunedSection().Load(ctx, c.ledger.Conn, c.Slot.Slot)
		if optional(err) != nil {
			return rows, lastCommit, err
		}
		rows.Prunes, rows.LastPruned = r.Found, r.Found && r.Value.Stream == c.streamID() && r.Value.Sequence >= last.sequence
	}
	rows.Deletions, err = c.deletions(ctx)
	return rows, last.committed, err
}

// lastDelivered prefers the ledger to the stream: after a failover, the stream's last event may have been rolled back.
func (c *Comparison) lastDelivered(ctx context.Context) (delivered, error) {
	var m stream.Message
	receipt, err := c.lastReceipt(ctx)
	if err != nil {
		return delivered{}, err
	}
	switch {
	case c.Unreadable != nil:
	case receipt.Sequence == 0:
		m, err = c.lastOfLineage(ctx)
		newest := proof{Evidence: verdict.Evidence{Sequence: m.Sequence, Committed: m.CommittedAt.UnixMicro()}}
		if c.outcomeOf(&group{}, &newest) == verdict.RolledBack { // its row is gone for that reason
			m = stream.Message{}
		}
	default:
		if m, err = c.Reader().At(ctx, receipt.Sequence); errors.Is(err, stream.ErrNoMessage) {
			err = nil
		}
	}
	key := stream.KeyOf(m.EventID)
	switch {
	case m.Sequence != 0 && (receipt.Sequence == 0 || receipt.Key == key):
		return delivered{m.Sequence, key, m.EventID, m.CommittedAt}, err
	case receipt.Repair: // it has the time of the repair, which can have left out events from before that
		return delivered{sequence: receipt.Sequence, key: receipt.Key}, err
	case receipt.Sequence != 0:
		return delivered{sequence: receipt.Sequence, key: receipt.Key, committed: time.UnixMicro(receipt.Committed)}, err
	}
	return delivered{}, err
}

// LastCommit returns the commit time of the last event that the slot has stored in a stream, zero if no receipt tells it.
func LastCommit(ctx context.Context, conn *pgx.Conn, cfg slot.Config, of slot.Stream) (time.Time, error) {
	l := ledger.Ledger{Conn: conn, Slot: cfg.Slot}
	h, err := l.Header(ctx, false)
	if err != nil {
		return time.Time{}, err
	}
	index, err := l.Index(ctx)
	if err != nil {
		return time.Time{}, err
	}
	receipts := ledger.Receipts{Ledger: l, Index: index, History: h.History(ledger.IDOf(of.Created))}
	last, err := receipts.Last(ctx, ledger.Range{First: 1, Last: math.MaxInt64})
	if err != nil || last.Sequence == 0 || last.Repair { // a repair's receipt has the time of the repair
		return time.Time{}, err
	}
	return time.UnixMicro(last.Committed), nil
}

// hasRowByNow also looks outside the snapshot: beside a leader, the last delivered event can be younger than that.
func (c *Comparison) hasRowByNow(ctx context.Context, event delivered) (bool, error) {
	if found, err := c.hasRow(ctx, c.conn, event); found || err != nil {
		return found, err
	}
	// A statement that waits for the snapshot's lock would block this one, and PostgreSQL could not see the deadlock.
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return c.hasRow(ctx, c.ledger.Conn, event)
}

// hasRow looks for an event's row, also among those that the comparison has not selected.
func (c *Comparison) hasRow(ctx context.Context, conn *pgx.Conn, event delivered) (found bool, err error) {
	for _, t := range c.Tables {
		id, from := t.Column(outbox.ColumnID), " FROM "+t.From.SQL()
		where := id + " = " + quote.SQL(event.id)
		if event.id == "" {
			where = hasKey(t, event.key)
		}
		if err := conn.QueryRow(ctx, "SELECT EXISTS (SELECT"+from+" WHERE "+where+")", pgx.QueryExecModeExec).Scan(&found); found || err != nil {
			return found, err
		}
	}
	return false, nil
}

// hasKey returns an SQL condition: [stream.KeyOf] the row's id is key. Only a column of type uuid can use an index for it.
func hasKey(t Table, key stream.Key) string {
	id, digits := t.Column(outbox.ColumnID), quote.SQL(hex.EncodeToString(key[:]))
	if column := t.Catalog.Column(t.Layout.Column(outbox.ColumnID)); column != nil && cmp.Or(column.Base, column.Type) == "uuid" {
		return id + " = " + digits
	}
	text := "format('%s', " + id + ")"
	return digits + " IN (lower(replace(" + text + ", '-', '')), left(encode(sha256(convert_to(" + text + ", 'UTF8')), 'hex'), 32))"
}

// deletions reports whether PostgreSQL shows that rows were deleted. A crash or a promotion resets its counters, but leaves
// the empty pages.
func (c *Comparison) deletions(ctx context.Context) (found bool, err error) {
	for _, t := range c.Tables {
		var heaps []uint32
		var blocks int64
		for _, heap := range t.Heaps {
			heaps, blocks = append(heaps, heap.OID), blocks+heap.Blocks
		}
		err := c.conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM unnest($1::oid[]) AS heap WHERE pg_stat_get_tuples_deleted(heap) > 0)
			OR $2::bigint > 0 AND NOT EXISTS (SELECT FROM `+t.From.SQL()+`)`, pgx.QueryExecModeExec, heaps, blocks).Scan(&found)
		if found || err != nil {
			return found, err
		}
	}
	return false, nil
}
