package reconcile

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"reflect"
	"slices"

	"github.com/relay/relay/internal/ledger"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// Each passes the verdict on every selected row to visit, in no particular order.
func (c *Comparison) Each(ctx context.Context, visit func(Verdict)) error {
	return c.each(ctx, func(v Verdict, _ []proof) { visit(v) }, func([]proof) {})
}

func (c *Comparison) each(ctx context.Context, visit func(Verdict, []proof), withoutRow func([]proof)) error {
	var suspects []group
	held := 0
	err := c.join(ctx, func(g group) error {
		switch {
		case g.row == nil:
			withoutRow(g.proofs)
		case c.suspicion(g) == unsuspected:
			visit(c.judge(g), g.proofs)
		default:
			g.row, g.proofs = new(*g.row), slices.Clone(g.proofs)
			suspects, held = append(suspects, g), held+len(g.proofs)
		}
		if held < FetchRows {
			return nil
		}
		err := c.compareContent(ctx, suspects, visit)
		suspects, held = suspects[:0], 0
		return err
	})
	if err != nil {
		return err
	}
	return c.compareContent(ctx, suspects, visit)
}

type suspicion int

const (
	unsuspected suspicion = iota
	byPayload             // another publisher has its own subjects
	byPayloadAndSubject
)

// suspicion tells whether a receipt with the row's id may be that of another event. Otherwise the id suffices, so that
// updating a row does not turn it into a new event.
func (c *Comparison) suspicion(g group) (s suspicion) {
	_, parked := c.parked[g.row.Key]
	for i := range g.proofs {
		p := &g.proofs[i]
		if p.Kind != ledger.Receipt {
			continue
		}
		recorded, resent := false, false
		for _, q := range g.proofs {
			recorded = recorded || q.from == fromLedger && q.Kind == ledger.Receipt && q.Sequence == p.Sequence && q.Committed == p.Committed
			resent = resent || q.from == fromSlot && q.Committed != p.Committed
		}
		unread := c.Namesakes && p.Committed > c.Now.UnixMicro() // the receipt's row may be newer than the scan
		reinserted := c.reinserted(g, p)
		switch {
		case parked, resent, g.shared, unread, g.has(ledger.Reused), reinserted && !p.foreign, !g.row.uuid && c.rolledBack(g, p):
			return byPayloadAndSubject
		case reinserted, p.foreign && !recorded && !c.New && !g.has(ledger.Earlier):
			s = byPayload
		}
	}
	return s
}

// reinserted reports whether the row seems younger than a receipt with its id, as after the restart of a sequence. A clock or
// a local time that is ahead has the same effect, but then the receipt has the row's stamp.
func (c *Comparison) reinserted(g group, receipt *proof) bool {
	if g.row.Created <= receipt.Committed {
		return false
	}
	stamped := false
	for i := range g.proofs {
		if q := &g.proofs[i]; q.Stamp != 0 && receipt.describedBy(q) {
			if stamped = true; q.Stamp == g.row.stamp {
				return false
			}
		}
	}
	return !g.row.uuid || stamped && !c.unique // a UUID repeats only by mistake, which a unique index reports
}

// describedBy reports whether q is evidence of the same event at the same sequence.
func (p *proof) describedBy(q *proof) bool {
	return q.Sequence == p.Sequence && q.stream == p.stream && (q.Committed == p.Committed || p.repaired && q.Kind == ledger.Receipt)
}

// compareContent judges rows by the receipts that have their content.
func (c *Comparison) compareContent(ctx context.Context, suspects []group, visit func(Verdict, []proof)) error {
	rows, verdicts := make([]Row, len(suspects)), make([]Verdict, len(suspects))
	for i, g := range suspects {
		rows[i], verdicts[i] = *g.row, Verdict{Row: *g.row, Kind: Pending, Shared: g.shared} // if it has changed since, the next comparison decides
	}
	err := c.Fetch(ctx, rows, func(i int, _ Order, ev *outbox.Event) (err error) {
		verdicts[i], err = c.judgeContent(ctx, suspects[i], ev)
		return err
	})
	if err != nil {
		return err
	}
	for i, v := range verdicts {
		visit(v, suspects[i].proofs)
	}
	return nil
}

func (c *Comparison) judgeContent(ctx context.Context, g group, ev *outbox.Event) (Verdict, error) {
	var other *proof
	own, undecided := group{row: g.row, shared: g.shared}, false
	subject := c.suspicion(g) == byPayloadAndSubject
	for i := range g.proofs {
		p := &g.proofs[i]
		if p.Kind != ledger.Receipt {
			own.proofs = append(own.proofs, *p)
			continue
		}
		same, known, err := c.sameContent(ctx, g, p, ev, subject)
		switch {
		case err != nil:
			return Verdict{}, err
		case same:
			p.Content = cmp.Or(p.Content, ledger.ContentOf(ev.Subject, ev.Payload))
			own.proofs = append(own.proofs, *p)
		case known && (p.from == fromStream || c.fate(p) == Stored):
			other = p
		default:
			undecided = true
		}
	}
	v := c.judge(own)
	switch {
	case v.Kind.Settled() && v.Kind != Presumed:
	case other != nil:
		v.Kind, v.by = Reused, proof{Entry: ledger.Entry{Sequence: other.Sequence}}
	case undecided && v.Kind != Pending && v.Kind != Removed && v.Kind != Reused:
		v.Kind, v.by = Unknown, proof{}
	}
	return v, nil
}

func (c *Comparison) sameContent(ctx context.Context, g group, p *proof, ev *outbox.Event, subject bool) (same, known bool, err error) {
	content := p.Content
	for i := range g.proofs {
		if q := &g.proofs[i]; p.describedBy(q) && q.Kind != ledger.Reused {
			content = cmp.Or(content, q.Content)
		}
	}
	if content != (ledger.Content{}) {
		want := ledger.ContentOf(ev.Subject, ev.Payload)
		return content.Payload == want.Payload && (!subject || content.Subject == want.Subject), true, nil
	}
	if c.Unreadable != nil || p.stream != c.streamID() {
		return false, false, nil
	}
	m, err := c.Reader().At(ctx, p.Sequence)
	if errors.Is(err, stream.ErrNoMessage) || errors.Is(err, stream.ErrNoPermission) {
		return false, false, nil
	}
	same = bytes.Equal(m.Payload, ev.Payload) || sameJSON(m.Payload, ev.Payload)
	return same && (!subject || m.Subject == ev.Subject || c.Observed.SubjectTransform), true, err
}

// sameJSON ignores white space and the order of keys, which jsonb changes and another publisher does not.
func sameJSON(a, b []byte) bool {
	decode := func(text []byte) (value any) {
		d := json.NewDecoder(bytes.NewReader(text))
		d.UseNumber()
		_ = d.Decode(&value) // the text is valid
		return value
	}
	return json.Valid(a) && json.Valid(b) && reflect.DeepEqual(decode(a), decode(b))
}
