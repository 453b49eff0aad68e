package reconcile

import (
	"context"

	"github.com/relay/relay/internal/evidence/verdict"
)

// Anomaly is something unusual about a message. None of them affects a verdict.
type Anomaly uint8

// The anomalies.
const (
	Duplicate  Anomaly = iota // an earlier message has the id
	OutOfOrder                // it follows a later event
	WithoutRow                // its row was deleted, and not by retention; or it was committing as the rows were read
	RolledBack                // a failover or a restore has undone its transaction
)

// Anomalies passes the unusual messages among those that were read to visit, in no particular order.
func (c *Comparison) Anomalies(ctx context.Context, visit func(a Anomaly, sequence uint64)) error {
	if c.messagesRead == 0 {
		return nil
	}
	complete := c.Complete()
	return c.join(ctx, func(g group) error {
		// first means that the next message is the id's earliest, since the proofs are in the order of their sequences.
		first := true
		for i := range g.proofs {
			p := &g.proofs[i]
			if p.Source != verdict.Message || g.revisited { // an earlier row with the id had the same proofs
				continue
			}
			report := func(a Anomaly) { visit(a, p.Sequence) }
			switch {
			case !first && g.row != nil:
				report(Duplicate)
			case p.outOfOrder:
				report(OutOfOrder)
			}
			first = false
			switch {
			case g.row != nil, !p.own: // only a message of this slot's relay is expected to have a row
			case p.Committed > c.Rows.Now.UnixMicro(): // its row was committed too late to be read
			case complete && p.mayBeOfThisDatabase() && c.outcomeOf(&g, p) == verdict.RolledBack:
				report(RolledBack)
			case !c.pruning.Explains(p.Sequence, p.Committed):
				report(WithoutRow)
			}
		}
		return nil
	})
}

// mayBeOfThisDatabase tells the slot's messages from those of an unrelated cluster that shares the stream and the
// slot's name, and therefore has another subject prefix. The lineage alone would not do: when a dump is restored for
// the second time, nothing in it names the cluster of the first restore.
func (p *proof) mayBeOfThisDatabase() bool { return p.ofLineage || p.onPrefix }
