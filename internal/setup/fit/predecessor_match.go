package fit

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/relay/relay/outbox"
)

const (
	enoughPairs = 5 // to test a proposed subject
	// tellingBodyBytes is the size from which equal bodies are no accident, as those like {"id": 5} can be.
	tellingBodyBytes = 32
)

// job is what the stream's messages show of the former publisher of one table.
type job struct {
	*sample // only for the table's shape
	layout  outbox.Layout
	pairs   []*pair // the newest first

	cheap map[string]bool // for each column that was searched: whether that needs no long scan
}

// pair is a message, and a row that has the message's id in some column.
type pair struct {
	Published
	column   string
	event    *outbox.Event // what relay would send for the row
	sameBody bool
	template outbox.Template // yields the message's subject from the row; only set if that is not the event's
}

func (p *pair) hasPayload() bool { return len(p.event.Payload) > 0 }

func (p *pair) otherSubject() bool { return !p.Renamed && p.Subject != p.event.Subject }

// rowHasSubject reports whether one column holds the message's whole subject.
func (p *pair) rowHasSubject() bool {
	columns := p.template.Columns()
	return len(columns) == 1 && p.template.String() == "{"+columns[0]+"}"
}

// certainty is how well a pair shows that the message was sent for the row.
type certainty int

const (
	unrelated certainty = iota
	likely              // counts only if no pair is certain
	certain
)

// weigh rules out the messages of other publishers in a shared stream.
func (j *job) weigh(p *pair) certainty {
	isOwnID := p.column == j.layout.Column(outbox.ColumnID)
	columns := p.template.Columns()
	sameSubject := p.Subject == p.event.Subject || p.rowHasSubject()
	switch {
	case !isOwnID && !slices.Contains(j.unique, p.column) && !p.sameBody: // it may be of another row with that value
		return unrelated
	case sameSubject && (isOwnID || p.sameBody):
		return certain
	case sameSubject:
		return likely
	case numeric(p.ID): // another outbox has the same numbers
		if p.sameBody && (len(columns) > 0 || len(p.Body) >= tellingBodyBytes) {
			return likely
		}
		return unrelated
	case isOwnID || p.sameBody:
		return certain
	case len(columns) > 0: // others may use the same key as their id, such as that of an order
		return likely
	}
	return unrelated
}

func numeric(id string) bool { return strings.Trim(id, "0123456789") == "" }

// findRows sets j.pairs. It returns an error only if a row may have been missed, and no other was found.
func (j *job) findRows(ctx context.Context, messages []Published) (missed error) {
	if len(messages) == 0 || !j.has(j.layout) {
		return nil
	}
	j.readShape(ctx)
	if j.err != nil {
		return j.err
	}
	j.cheap = map[string]bool{}
	found := map[certainty][]*pair{}
	for _, m := range messages {
		p, weight, err := j.findRow(ctx, m)
		if err != nil {
			missed = err
			break
		}
		found[weight] = append(found[weight], p)
		if len(found[certain]) >= enoughPairs && slices.ContainsFunc(found[certain], (*pair).hasPayload) {
			break
		}
	}
	j.pairs = found[certain]
	if len(j.pairs) == 0 {
		j.pairs = found[likely]
	}
	if len(j.pairs) > 0 {
		return nil
	}
	if cheap, searched := j.cheap[j.layout.Column(outbox.ColumnID)]; searched && !cheap {
		return errors.New("the table is large, and no index finds an id quickly")
	}
	return missed
}

// findRow returns the row of a message, or nil. Two columns can both have its id, in different rows, and then the row
// with the same body wins. The only error is a timeout, which each further message would meet, too.
func (j *job) findRow(ctx context.Context, m Published) (best *pair, weight certainty, _ error) {
	for _, column := range j.idColumns() {
		p, err := j.lookUp(ctx, m, column)
		if timedOut(err) {
			return nil, unrelated, err
		}
		if p == nil { // the id need not even be valid for the column's type
			continue
		}
		w := j.weigh(p)
		if w != unrelated && p.sameBody {
			return p, w, nil
		}
		if w > weight {
			best = p
			weight = w
		}
	}
	return best, weight, nil
}

// idColumns returns the columns from which a job may take its ids, the layout's own first.
func (j *job) idColumns() []string {
	columns := []string{j.layout.Column(outbox.ColumnID)}
	for _, name := range slices.Concat(j.unique, outbox.Candidates(j.Types(), outbox.ColumnID)) {
		if !slices.Contains(columns, name) {
			columns = append(columns, name)
		}
	}
	return columns
}
