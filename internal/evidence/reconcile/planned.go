package reconcile

import (
	"bytes"
	"cmp"
	"context"
	"log/slog"
	"slices"

	"github.com/google/uuid"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
)

// Planned has the events that a repair has planned and not yet sent. Their rows are safe only while its snapshot lasts,
// so each later comparison must show what has become of them.
//
// The zero value is empty. A Planned belongs to one goroutine at a time, and must be closed.
type Planned struct {
	Vanished Vanished // by all reviews so far
	// Rewritten means that the row of such an event was updated or rewritten, which hides when it was committed.
	Rewritten bool

	rows  *extsort.Sorter[rowset.Row] // nil if there is no plan
	scope string                      // of the last call of KeepWithin
}

// Vanished describes planned events whose rows are gone, and that nothing shows to be stored.
type Vanished struct {
	Events uint64
	IDs    []string // up to mostVanishedIDs; only UUIDs, because a comparison keeps just a hash of any other id
}

const mostVanishedIDs = 100

// Add counts the event of a row, and keeps its id if there is room.
func (v *Vanished) Add(r rowset.Row) {
	v.Events++
	if r.UUID && len(v.IDs) < mostVanishedIDs {
		v.IDs = append(v.IDs, uuid.UUID(r.Key).String())
	}
}

func byRowKey(a, b rowset.Row) int { return bytes.Compare(a.Key[:], b.Key[:]) }

// Close forgets everything. The Planned can be used again.
func (p *Planned) Close() {
	p.replace(nil)
	*p = Planned{}
}

// Abandon closes a plan that no comparison will review, and warns with the ids of the events that are left. Nothing
// else would tell if their rows have vanished.
func (p *Planned) Abandon(log *slog.Logger, reason string) {
	defer p.Close()
	if p.rows == nil || p.rows.Len() == 0 {
		return
	}
	var left Vanished // only collects the ids for the log
	for planned := p.rows.Sorted(); planned.Peek() != nil && left.Events < mostVanishedIDs; {
		left.Add(planned.Pop())
	}
	log.Warn("planned events are not accounted for", "code", finding.RepairFailed, "events", p.rows.Len(),
		"reason", reason, "event_ids", left.IDs,
		"fix", "if rows have left the outbox meanwhile, check with relay trace that these events are stored")
}

// KeepWithin abandons the plan unless the scope is that of the last call.
func (p *Planned) KeepWithin(scope string, log *slog.Logger) {
	if p.scope != scope {
		p.Abandon(log, "since the repair failed, another process has created the slot, or the server has failed over")
	}
	p.scope = scope
}

func (p *Planned) replace(rows *extsort.Sorter[rowset.Row]) {
	if p.rows != nil {
		p.rows.Close()
	}
	p.rows = rows
}

// Set replaces the planned events. It calls fill, which passes the row of each new one to add. After an error the
// former events stay.
func (p *Planned) Set(fill func(add func(rowset.Row)) error) error {
	rows := extsort.New(byRowKey, false)
	errFill := fill(rows.Add)
	// A sorter reports a failed Add only through a cursor.
	if err := cmp.Or(errFill, rows.Sorted().Err()); err != nil {
		rows.Close()
		return err
	}
	p.replace(rows)
	return nil
}

// announce tells the rows of a comparison to expect the ids of the planned events. The comparison then keeps the
// evidence about them, which it would drop if their rows are gone. p may be nil.
func (p *Planned) announce(to *rowset.Set) error {
	if p == nil || p.rows == nil {
		return nil
	}
	planned := p.rows.Sorted()
	for planned.Peek() != nil {
		to.Expect(planned.Pop().Key)
	}
	return planned.Err()
}

// Review looks for the events in a later comparison, which must have p as [Options.Planned]. It returns those that have
// vanished since the last review. Only the events that still have a row stay planned. After an error nothing has
// changed.
func (p *Planned) Review(ctx context.Context, c *Comparison) (Vanished, error) {
	hidden := rowset.Hidden(c.Skipped) != nil // a row that the comparison lacks may then still be there
	if p.rows == nil || p.rows.Len() == 0 || hidden {
		return Vanished{}, nil
	}
	r := review{Comparison: c, unseen: extsort.New(byRowKey, false)}
	defer r.unseen.Close()
	err := p.Set(func(keep func(rowset.Row)) error {
		if err := r.findInComparison(ctx, p.rows, keep); err != nil {
			return err
		}
		return r.findUnselected(ctx, keep)
	})
	if err != nil {
		return Vanished{}, err
	}
	p.Rewritten = p.Rewritten || r.rewritten
	p.Vanished.Events += r.vanished.Events
	ids := slices.Concat(p.Vanished.IDs, r.vanished.IDs)
	p.Vanished.IDs = ids[:min(len(ids), mostVanishedIDs)]
	return r.vanished, nil
}

// review is one call of Planned.Review.
type review struct {
	*Comparison
	unseen    *extsort.Sorter[rowset.Row] // the events of which the comparison has neither a row nor a delivery
	rewritten bool
	vanished  Vanished
}

// findInComparison merges the planned events with the comparison's rows and evidence, which are both sorted by id. An
// event that still has a row is kept, one that is shown to be delivered is dropped, and any other goes to unseen.
func (r *review) findInComparison(ctx context.Context, rows *extsort.Sorter[rowset.Row], keep func(rowset.Row)) error {
	planned := rows.Sorted()
	err := r.join(ctx, func(g group) error {
		var present rowset.Row
		if g.row != nil {
			present = *g.row
		} else {
			present.Key = g.proofs[0].Key
		}
		for planned.Peek() != nil && byRowKey(*planned.Peek(), present) <= 0 {
			switch event := planned.Pop(); {
			case event.Key != present.Key: // the join has passed its id, so there is neither a row nor evidence
				r.unseen.Add(event)
			case g.row != nil:
				r.rewritten = r.rewritten || !g.shared && present.Xmin != event.Xmin
				keep(event)
			case !slices.ContainsFunc(g.proofs, r.showsDelivery):
				r.unseen.Add(event)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	for planned.Peek() != nil {
		r.unseen.Add(planned.Pop())
	}
	return planned.Err()
}

// showsDelivery reports whether a proof is a message, or the receipt of one that was not lost.
func (e *Evidence) showsDelivery(p proof) bool {
	return p.Source == verdict.Message || p.Source == verdict.Receipt && e.whereabouts(&p).Fate().Settled()
}

// findUnselected looks for the unseen events among the rows that the comparison has not selected, since an earlier
// attempt may have selected more. The others have vanished.
func (r *review) findUnselected(ctx context.Context, keep func(rowset.Row)) error {
	unselected := extsort.New(byRowKey, false)
	defer unselected.Close()
	if err := r.Rows.FindUnselected(ctx, r.unseen, unselected.Add); err != nil {
		return err
	}
	found := unselected.Sorted()
	unseen := r.unseen.Sorted()
	for unseen.Peek() != nil {
		event := unseen.Pop()
		for found.Peek() != nil && byRowKey(*found.Peek(), event) < 0 {
			found.Pop()
		}
		if found.Peek() != nil && found.Peek().Key == event.Key {
			keep(event)
		} else {
			r.vanished.Add(event)
		}
	}
	return cmp.Or(found.Err(), unseen.Err())
}
