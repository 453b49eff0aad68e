package fit

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// proposal derives a layout that works for a sample from the given one, part by part. It keeps what works.
//
// A part that nobody has mapped has the column of its own name, so layout.Column(part) == part means the default, and
// "" means that the part is left out.
type proposal struct {
	*sample
	given, layout outbox.Layout
	debezium      bool // the proposal starts from Debezium's layout
	// live: consumers may depend on the messages, so the id stays and no optional part is added.
	live  bool
	taken []string // columns that have a part
}

// with maps a part. Only an empty id or payload is refused, which leaves the layout as it is.
func with(l outbox.Layout, part, column string) outbox.Layout {
	l, _ = l.WithColumn(part + "=" + column)
	return l
}

// all chooses a column for every part of a message, and puts it into p.layout. It starts from Debezium's layout if the
// table has those columns, and lacks the given ones. If consumers may depend on the messages (p.live), it keeps the id
// and the payload of the layout that it starts from, and adds no optional part to that. name replaces {topic} in the
// subject if no column works as the topic.
func (p *proposal) all(ctx context.Context, name string) {
	debezium := outbox.DebeziumLayout()
	isDebeziumTable := p.has(debezium) && p.Column(debezium.Column(outbox.ColumnAggregateID)) != nil
	if !p.has(p.given) && isDebeziumTable {
		p.startFromDebezium(debezium)
	}
	if !p.live {
		p.id(ctx)
		p.payload(ctx)
	}
	p.topic(ctx, name)
	for _, part := range outbox.OptionalColumns() {
		if p.live && p.leftOutByDefault(part) {
			continue
		}
		if part == outbox.ColumnHeaders {
			p.headers(ctx)
		} else {
			p.choose(part, p.candidates(part), func(c string) bool { return p.works(ctx, part, c) })
		}
	}
}

// unmapped reports whether a part still has its default in p.layout, which is the column of the part's own name.
func (p *proposal) unmapped(part string) bool { return p.layout.Column(part) == part }

// leftOutByDefault reports whether a part is unmapped, and the table has no column of its name.
func (p *proposal) leftOutByDefault(part string) bool {
	return p.unmapped(part) && p.Column(part) == nil
}

// startFromDebezium replaces the default subject and the unmapped parts by those of Debezium's layout.
func (p *proposal) startFromDebezium(debezium outbox.Layout) {
	p.debezium = true
	if p.layout.Subject.String() == outbox.DefaultTemplate {
		p.layout.Subject = debezium.Subject
	}
	for _, part := range outbox.Parts() {
		if p.unmapped(part) {
			p.layout = with(p.layout, part, debezium.Column(part))
		}
	}
}

// headers chooses the column for the headers. If none works, it tries to send the likeliest one whole as a single
// header, because headers in another format often carry the event's type.
func (p *proposal) headers(ctx context.Context) {
	const part = outbox.ColumnHeaders
	columns := p.candidates(part)
	chosen := p.choose(part, columns, func(c string) bool {
		// A column that only its name suggests for headers must have values that the trial can test.
		guessed := c != p.given.Column(part) && !p.Column(c).Is("json", "jsonb")
		if guessed && !p.filled(ctx, identifier(c)) {
			return false
		}
		return p.works(ctx, part, c)
	})
	if chosen || len(columns) == 0 {
		return
	}
	if p.changed() && p.filled(ctx, identifier(columns[0])) { // a layout that works without them stays as it is
		p.header(ctx, "Headers", columns[0])
	}
}

// suitsColumns reports whether a table has the columns of the proposed layout, and would not lose its created_at.
func (p *proposal) suitsColumns(s *sample) bool {
	hadTime := s.Column(p.given.Column(outbox.ColumnCreatedAt)) != nil
	losesTime := hadTime && s.Column(p.layout.Column(outbox.ColumnCreatedAt)) == nil
	return s.has(p.layout) && !losesTime
}

// candidates returns the columns to try for a part, the best first: the layout's own column, those with usual names,
// and then others. All but the layout's own must be free: not generated, and not taken by another part. If the part is
// mapped to a column that does not exist, the most similar name stands for it. A part that is left out has no
// candidates.
func (p *proposal) candidates(part string, others ...string) []string {
	given := p.layout.Column(part)
	if given == "" {
		return nil
	}
	if !p.unmapped(part) && p.Column(given) == nil {
		given = p.Nearest(given)
	}
	types := map[string]string{}
	for _, c := range p.Columns {
		types[c.Name] = cmp.Or(c.Base, c.Type)
	}
	var all []string
	for _, name := range slices.Concat([]string{given}, outbox.Candidates(types, part), others) {
		c := p.Column(name)
		if c == nil || slices.Contains(all, name) {
			continue
		}
		free := !c.Generated && !slices.Contains(p.taken, name)
		if name == given || free {
			all = append(all, name)
		}
	}
	return all
}

// choose maps a part to the first column that works, marks that as taken, and reports whether there is one. Otherwise
// it leaves an optional part out, by mapping it to no column.
func (p *proposal) choose(part string, columns []string, works func(string) bool) bool {
	for _, column := range columns {
		if works(column) {
			p.layout = with(p.layout, part, column)
			p.taken = append(p.taken, column)
			return true
		}
	}
	if !p.leftOutByDefault(part) {
		p.layout = with(p.layout, part, "")
	}
	return false
}

// works reports whether all sampled rows and the defaults can be stored with a column as this part. It tries a minimal
// layout: the id, this part, and a constant subject unless the part is the topic.
func (p *proposal) works(ctx context.Context, part, column string) bool {
	l := with(outbox.Layout{}, outbox.ColumnID, p.layout.Column(outbox.ColumnID))
	for _, other := range outbox.OptionalColumns() {
		l = with(l, other, "")
	}
	if part != outbox.ColumnTopic {
		l.Subject, _ = outbox.ParseTemplate("constant")
	}
	// A layout needs a payload, and the column under trial is known to exist.
	l = with(l, outbox.ColumnPayload, column)
	l = with(l, part, column)
	return p.try(ctx, l).passed()
}

// id chooses the column for the id: the first candidate whose sampled values are distinct and can be stored. Unless the
// user has mapped the id, or the layout fits the table already, it prefers UUIDs to numbers, which can restart, and
// then a column that PostgreSQL keeps unique. Any unique column is the fallback.
func (p *proposal) id(ctx context.Context) {
	columns := p.candidates(outbox.ColumnID)
	if !p.has(p.layout) && p.unmapped(outbox.ColumnID) {
		slices.SortStableFunc(columns, func(a, b string) int { return p.idPenalty(a) - p.idPenalty(b) })
	}
	columns = append(columns, p.unique...)
	p.choose(outbox.ColumnID, columns, func(c string) bool { return p.distinct(ctx, c) && p.works(ctx, outbox.ColumnID, c) })
}

// idPenalty is lowest for the best candidate for the id. Each drawback outweighs all those after it together.
func (p *proposal) idPenalty(column string) (penalty int) {
	c := p.Column(column)
	if !c.NotNull && p.rows == 0 { // no sampled row can show that it always has a value
		penalty += 4
	}
	if !c.HoldsUUIDs() {
		penalty += 2
	}
	if !slices.Contains(p.unique, column) {
		penalty++
	}
	return penalty
}

// priorState matches the name of a column with a record's state before the event, which is NULL when the record is
// created.
var priorState = regexp.MustCompile(`(?i)^(old|prev|before)|(_old|previous|before)$`)

// noBody matches the name of a text column for a key, or in which a polling job notes how it fared.
var noBody = regexp.MustCompile(`(?i)(id|key)$|err(or|$|_)|exception|fail|reason|trace|status`)

// payload chooses the column for the payload: the first candidate that the user has mapped or that has values, or else
// the first.
func (p *proposal) payload(ctx context.Context) {
	const part = outbox.ColumnPayload
	columns := p.payloadCandidates(ctx)
	mappedOrFilled := func(c string) bool {
		mappedByUser := c != part && c == p.given.Column(part)
		return mappedByUser || p.filled(ctx, identifier(c))
	}
	if !p.choose(part, columns, mappedOrFilled) {
		p.choose(part, columns, func(string) bool { return true })
	}
}

// payloadCandidates returns the given column and those with usual names. It falls back on the columns of documents, and
// in an empty table also on texts of any length. A column that is named for a record's earlier state, such as old_data,
// counts only if it is given, or there is no other.
func (p *proposal) payloadCandidates(ctx context.Context) []string {
	const part = outbox.ColumnPayload
	fallbacks := p.documentColumns(ctx)
	if p.rows == 0 { // no values could show documents
		fallbacks = append(fallbacks, p.unboundedTexts()...)
	}
	// Applications erase delivered payloads, so an empty column with a usual name beats any other name.
	columns := p.candidates(part)
	if len(columns) == 0 {
		columns = p.candidates(part, fallbacks...)
	}
	prior := func(c string) bool { return c != p.given.Column(part) && priorState.MatchString(c) }
	if current := slices.DeleteFunc(slices.Clone(columns), prior); len(current) > 0 {
		return current
	}
	return columns
}

// documentColumns returns the columns that can hold bodies, except those that are named for headers.
func (p *proposal) documentColumns(ctx context.Context) (names []string) {
	headers := outbox.Candidates(p.Types(), outbox.ColumnHeaders)
	for _, c := range p.Columns {
		if !slices.Contains(headers, c.Name) && p.documents(ctx, c) {
			names = append(names, c.Name)
		}
	}
	return names
}

// unboundedTexts returns the text columns without a length limit whose names suggest no other purpose than a body, the
// NOT NULL ones first.
func (p *proposal) unboundedTexts() []string {
	headers := outbox.Candidates(p.Types(), outbox.ColumnHeaders)
	topics := outbox.Candidates(p.Types(), outbox.ColumnTopic)
	var notNull, nullable []string
	for _, c := range p.Columns {
		unbounded := c.Is("text") || cmp.Or(c.Base, c.Type) == "character varying"
		likeliestTopic := slices.Index(topics, c.Name) == 0
		hasOtherPurpose := slices.Contains(headers, c.Name) || likeliestTopic || noBody.MatchString(c.Name)
		if !unbounded || hasOtherPurpose {
			continue
		}
		if c.NotNull {
			notNull = append(notNull, c.Name)
		} else {
			nullable = append(nullable, c.Name)
		}
	}
	return append(notNull, nullable...)
}

// topic chooses the column for {topic} in the subject. If none works, the text name replaces {topic}. If the likeliest
// column is not the chosen one, it is sent as the header Type, provided that its values allow that.
func (p *proposal) topic(ctx context.Context, name string) {
	if !slices.Contains(p.layout.Subject.Columns(), outbox.ColumnTopic) {
		return
	}
	columns := p.candidates(outbox.ColumnTopic)
	if !p.choose(outbox.ColumnTopic, columns, func(c string) bool { return p.works(ctx, outbox.ColumnTopic, c) }) {
		if subject, err := outbox.ParseTemplate(strings.ReplaceAll(p.layout.Subject.String(), "{topic}", name)); err == nil {
			p.layout.Subject = subject
		}
	}
	if len(columns) > 0 && columns[0] != p.layout.Column(outbox.ColumnTopic) {
		p.header(ctx, "Type", columns[0])
	}
}

// header sends a whole column as one header, if its values allow that.
func (p *proposal) header(ctx context.Context, name, column string) {
	header := name + "={" + column + "}"
	if l, err := p.layout.WithHeader(header); err == nil && !slices.Contains(p.layout.Headers(), header) &&
		p.works(ctx, outbox.ColumnAggregateID, column) { // which is a header value, too
		p.layout = l
	}
}

// age chooses the column for created_at: the first candidate whose values are times. It falls back on a NOT NULL
// timestamp, such as the time of the last update. If none works, an existing column of the layout stays mapped.
func (p *proposal) age(ctx context.Context) {
	var stamps []string
	for _, c := range p.Columns {
		// A default such as the epoch would make every row old.
		if c.NotNull && strings.HasPrefix(c.Type, "timestamp") && !p.filled(ctx, "nullif("+c.Instant()+" < '2001-01-01Z', false)") {
			stamps = append(stamps, c.Name)
		}
	}
	part := outbox.ColumnCreatedAt
	before := p.layout
	found := p.choose(part, p.candidates(part, stamps...), func(c string) bool { return p.dates(ctx, c) })
	if !found && p.Column(before.Column(part)) != nil {
		p.layout = before // it does no harm, and later rows may have times
	}
}

// subjectName returns what stands for the tables in a subject.
func subjectName(cfg slot.Config) string {
	if len(cfg.Tables) > 1 {
		return "{table}"
	}
	words := strings.FieldsFunc(cfg.Tables[0].Name, func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && r != '_' && r != '-'
	})
	return cmp.Or(strings.Join(words, "."), "events")
}

// changed reports whether the proposal differs from what was given.
func (p *proposal) changed() bool {
	return p.layout.Subject.String() != p.given.Subject.String() ||
		slices.ContainsFunc(outbox.Parts(), func(part string) bool { return p.layout.Column(part) != p.given.Column(part) })
}

// flags returns the flags that select the proposed layout: its base, the columns that differ from the base or that the
// user has mapped, a changed subject, and all headers. The lists include what was given, since a repeatable flag
// replaces its whole list.
func (p *proposal) flags() (flags []human.Flag) {
	add := func(name, value string) { flags = append(flags, human.Flag{Name: name, Value: value}) }
	base := outbox.Layout{}
	if p.debezium {
		base = outbox.DebeziumLayout()
		add("layout", "debezium")
	}
	for _, part := range outbox.Parts() {
		mappedByUser := p.given.Column(part) != part
		if column := p.layout.Column(part); column != base.Column(part) || mappedByUser {
			add("column", part+"="+column)
		}
	}
	if subject := p.layout.Subject.String(); subject != p.given.Subject.String() && subject != base.Subject.String() {
		add("subject", subject)
	}
	for _, header := range p.layout.Headers() {
		add("header", header)
	}
	return flags
}
