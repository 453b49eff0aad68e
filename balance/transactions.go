package balance

import (
	"context"

	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/verdict"
)

// tellTransactions calls tell with the stream sequence of each message whose row the comparison has found, or whose
// transaction it has found rolled back. tell is Config.OnTransaction, and may be nil.
func (c *comparison) tellTransactions(ctx context.Context, tell func(sequence uint64, rolledBack bool)) error {
	if tell == nil {
		return nil
	}
	// tell gets sequences and not ids, because after a restore another event can have taken the id of a rolled-back
	// one.
	err := c.Each(ctx, func(v reconcile.Verdict) {
		if v.Kind == verdict.Stored {
			tell(v.Sequence(), false)
		}
	})
	if err != nil {
		return err
	}
	return c.Anomalies(ctx, func(a reconcile.Anomaly, sequence uint64) {
		switch a {
		case reconcile.Duplicate: // a second message of a row
			tell(sequence, false)
		case reconcile.RolledBack:
			tell(sequence, true)
		default:
		}
	})
}
