package outbox

import "errors"

// Source is a published table that is not among the tables of a [Decoder].
type Source struct {
	Name Table
	OID  uint32
	Fits bool // it has the columns that every event needs
}

// ErrUnresolved is what a resolver returns if it cannot decide yet. The same Insert message can be decoded again later.
var ErrUnresolved = errors.New("the row's table is not resolved yet")

// Resolve sets the function that decides about rows of other tables, and discards earlier decisions. It returns the
// outbox table that the rows belong to, or the zero Table to skip them; [Decoder.Insert] passes its error on. A
// decision holds until the table's next Relation message. Without a resolver all such rows are skipped.
func (d *Decoder) Resolve(resolver func(Source) (Table, error)) {
	d.resolver = resolver
	for _, rel := range d.relations {
		rel.unresolved = rel.source != nil
	}
}

// resolve asks the resolver which outbox table the rows of rel belong to, for a relation that is not among the
// decoder's tables, and keeps the decision in rel. The zero Table, or no resolver, means that they are skipped. After
// an error rel stays unresolved, so the resolver is asked again.
func (d *Decoder) resolve(rel *relation) (err error) {
	var table Table
	if d.resolver != nil {
		if table, err = d.resolver(*rel.source); err != nil {
			return err
		}
	}
	rel.unresolved = false
	rel.skipped = table == Table{}
	d.assign(rel, table)
	return nil
}

// mayDeliver reports whether the next row of a relation can become an event. A large row is read before it is resolved,
// and decisions can be discarded meanwhile, so a skipped relation counts, too.
func (d *Decoder) mayDeliver(rel *relation) bool {
	return rel.source == nil || rel.source.Fits && d.resolver != nil
}
