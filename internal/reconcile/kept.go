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
	last, err := c.ledger.LastReceipt(ctx, c.streamID(), ledger.Range{First: 1, Last: c.bound})
	if err != nil {
		return false, err
	}
	at, id := c.Observed.LastTime, ""
	if last.Sequence != 0 {
		m, err := c.Reader().At(ctx, last.Sequence)
		if err != nil && !errors.Is(err, stream.ErrNoMessage) {
			return false, err
		}
		at, id = time.UnixMicro(last.Committed), m.EventID
	}
	if len(c.accounted) == 0 || retention > 0 && c.Now.Sub(at) > retention {
		return true, nil
	}
	for _, t := range c.Tables {
		where := "true" // without its message the id is not known, so any row counts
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
