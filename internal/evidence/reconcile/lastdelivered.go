package reconcile

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/internal/postgres/state"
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
	if sequence == 0 || !c.HasLedger() {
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

// KeepsRows collects the evidence about whether rows stay in the tables: whether the row of the last delivered event is
// still there, whether relay's own retention has deleted it, and whether PostgreSQL shows deletions. It leaves Resumed
// and OlderKept, which concern a gap, to the caller. It also returns the commit time of the last delivered event, zero
// if that is not known.
func (c *Comparison) KeepsRows(ctx context.Context) (rows verdict.KeptRows, lastCommit time.Time, err error) {
	last, err := c.lastDelivered(ctx)
	if err != nil {
		return rows, lastCommit, err
	}
	rows.Named = last.sequence != 0
	if rows.Named {
		if rows.LastKept, err = c.Rows.HasRow(ctx, c.ledger.Conn, last.id, last.key); err != nil {
			return rows, lastCommit, err
		}
	} else {
		// Nothing names the last delivered event, so the stream's end stands in for its sequence.
		last.sequence = c.Observed.LastSeq
		// Fewer: the tables have fewer rows than the stream has removed messages.
		rows.Fewer = c.Rows.Len() < c.Observed.LastSeq-c.Observed.Messages
	}
	if rows.LastKept && c.SlotGone && !c.State.Outage(c.Slot).Gap { // no further evidence changes the verdict
		return rows, last.committed, nil
	}
	if c.HasLedger() {
		if rows.Prunes, rows.LastPruned, err = c.hasPruned(ctx, last.sequence); err != nil {
			return rows, lastCommit, err
		}
	}
	rows.Deletions, err = c.Rows.Deletions(ctx)
	return rows, last.committed, err
}

// hasPruned reports whether retention has noted any deletion, and whether its deletions have reached a sequence of the
// present stream.
func (c *Comparison) hasPruned(ctx context.Context, sequence uint64) (ever, reached bool, err error) {
	r, err := prunedSection().Load(ctx, c.ledger.Conn, c.Slot.Slot)
	if optional(err) != nil {
		return false, false, err
	}
	reached = r.Found && r.Value.Stream == c.streamID() && r.Value.Sequence >= sequence
	return r.Found, reached, nil
}

// lastDelivered returns the last event that was stored, the zero value if nothing names one. It prefers the ledger to
// the stream: after a failover, the stream's last event may have been rolled back. The message adds the id as text if
// it is the receipt's event.
func (c *Comparison) lastDelivered(ctx context.Context) (delivered, error) {
	receipt, err := c.lastReceipt(ctx)
	if err != nil {
		return delivered{}, err
	}
	m, err := c.lastMessage(ctx, receipt)
	key := stream.KeyOf(m.EventID)
	switch {
	case m.Sequence != 0 && (receipt.Sequence == 0 || receipt.Key == key):
		return delivered{sequence: m.Sequence, key: key, id: m.EventID, committed: m.CommittedAt}, err
	case receipt.Repair:
		// Such a receipt has the time of the repair in place of a commit time, and the repair can have left out events
		// from before that time.
		return delivered{sequence: receipt.Sequence, key: receipt.Key}, err
	case receipt.Sequence != 0:
		committed := time.UnixMicro(receipt.Committed)
		return delivered{sequence: receipt.Sequence, key: receipt.Key, committed: committed}, err
	}
	return delivered{}, err
}

// lastMessage returns the message at the sequence of the last receipt, or the last surviving one if there is no
// receipt. It returns the zero Message if that is gone, or if the stream cannot be read.
func (c *Comparison) lastMessage(ctx context.Context, receipt ledger.Entry) (stream.Message, error) {
	if c.Unreadable != nil {
		return stream.Message{}, nil
	}
	if receipt.Sequence == 0 {
		return c.lastSurviving(ctx)
	}
	m, err := c.Reader().At(ctx, receipt.Sequence)
	if errors.Is(err, stream.ErrNoMessage) {
		return m, nil
	}
	return m, err
}

// lastSurviving returns the slot's newest message. If a fork has rolled that event back, its row is gone without any
// deletion, so the last message from before the fork takes its place. It returns the zero Message if there is none.
func (c *Comparison) lastSurviving(ctx context.Context) (stream.Message, error) {
	m, err := c.lastOfLineage(ctx)
	if err != nil || !c.isRolledBack(&m) {
		return m, err
	}
	sequence := c.timelines.LastBeforeFork(c.commitLSN(&m))
	if sequence == 0 {
		return stream.Message{}, nil
	}
	m, err = c.Reader().At(ctx, sequence)
	if errors.Is(err, stream.ErrNoMessage) || err == nil && c.isRolledBack(&m) {
		return stream.Message{}, nil
	}
	return m, err
}

func (c *Comparison) isRolledBack(m *stream.Message) bool {
	p := proof{
		Evidence: verdict.Evidence{Sequence: m.Sequence, Committed: m.CommittedAt.UnixMicro()},
		lsn:      c.commitLSN(m),
	}
	return c.outcomeOf(&group{}, &p) == verdict.RolledBack
}

// LastCommit returns the commit time of the last event that the slot has stored in a stream, zero if no receipt tells
// it.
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
