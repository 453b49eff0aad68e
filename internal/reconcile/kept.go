package reconcile

import (
	"context"
	"errors"
	"time"

	"github.com/relay/relay/internal/ledger"
	"github.com/relay/relay/internal/quote"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// KeepsRows reports whether the tables still have the row of the last delivered event, unless that is older than a retention
// (0: none). An application that deletes its rows at once leaves nothing to send in a slot's place.
func (c *Comparison) KeepsRows(ctx context.Context, retention time.Duration) (kept bool, err error) {
	at, id, err := c.lastDelivered(ctx)
	if err != nil || at.IsZero() || retention > 0 && c.Now.Sub(at) > retention {
		return err == nil, err
	}
	for _, t := range c.Tables {
		where := "true" // without an id any row counts
		if id != "" {
			where = t.Column(outbox.ColumnID) + " = " + quote.SQL(id)
		}
		err := c.conn.QueryRow(ctx, "SELECT EXISTS (SELECT FROM "+t.From.SQL()+" WHERE "+where+")").Scan(&kept)
		if kept || err != nil {
			return kept, err
		}
	}
	return false, nil
}

// lastDelivered returns the commit time of the last event that the ledger accounts for, zero if there is none, and its id if
// both receipt and message are left.
func (c *Comparison) lastDelivered(ctx context.Context) (at time.Time, id string, err error) {
	receipt, err := c.ledger.LastReceipt(ctx, c.streamID(), ledger.Range{First: 1, Last: c.bound})
	if err != nil {
		return at, "", err
	}
	if receipt.Sequence == 0 { // compaction drops the receipts of deleted rows
		m, err := c.lastOfLineage(ctx)
		if c.accounted.Has(m.Sequence) {
			at = m.CommittedAt
		}
		return at, "", err
	}
	m, err := c.Reader().At(ctx, receipt.Sequence)
	if errors.Is(err, stream.ErrNoMessage) {
		err = nil
	}
	return time.UnixMicro(receipt.Committed), m.EventID, err
}
