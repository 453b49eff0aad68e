// Package fit tells whether a layout works for the rows of existing tables, and proposes one that does.
//
// Names and types only nominate columns. A sample of the rows and the constant defaults decide, through the decoder and
// the rules of a running relay. Nothing here writes, and the payloads of a sample stay in PostgreSQL.
//
// It also tells from the catalog whether the application may rely on a table's old rows (keys.go), and compares
// the messages of the job that relay replaces with their rows (predecessor.go).
//
// # Tests
//
// Beside its own tests, these run it on real servers (RELAY_TEST_RUN=long adds the slow ones):
//
//	go test ./test/environment
package fit

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/sqlfix"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// Report is the result of [Examine].
type Report struct {
	Findings finding.List
	Fresh    bool          // no slot has served the tables
	Setup    string        // the command that sets Layout up; "" if there is none better than the given one
	Layout   outbox.Layout // proposed, or else given
	AgeFix   string        // what lets retention tell the age of rows; "" if it can
	// UniqueKeys has the finding on the keys that the application may rely on. It is among the Findings only before the
	// first set-up.
	UniqueKeys finding.List

	setup func(outbox.Layout) string // Setup without the flags of a proposal
	entry string                     // the command that examines the partition for new rows; "" if none is proposed

	samples []*sample // one for each table
}

// Proposes reports whether a finding's fix is one of the report's commands for another layout or table.
func (r *Report) Proposes(f finding.Finding) bool {
	return f.Fix != "" && (f.Fix == r.Setup || f.Fix == r.entry)
}

// MayHavePublisher reports whether something else may be publishing a table: it has rows, or the columns of Debezium,
// for which applications delete their rows at once.
func (r *Report) MayHavePublisher() bool {
	topic := outbox.DebeziumLayout().Column(outbox.ColumnTopic)
	return slices.ContainsFunc(r.samples, func(s *sample) bool { return s.rows > 0 || s.Column(topic) != nil })
}

// command returns the relay setup command for a proposal. If a relay of another database has the slot's name, and
// the subject begins with "outbox.", the command already has a --subject that avoids that relay's subjects. The
// proposal's subject does not replace it.
func (r *Report) command(p *proposal) string { return human.Complete(r.setup(p.layout), p.flags()) }

// Examine judges whether the layout works for the tables that exist, and proposes a better one if it finds one. It
// tries the given layout on a sample of each table, derives a proposal from one sample, adopts that if it suits all
// tables, and then adds each table's findings. What cannot be read is a finding of level Unknown.
func Examine(ctx context.Context, conn *pgx.Conn, cfg slot.Config, seen servers.Observation) Report {
	r := Report{Layout: cfg.Layout, Fresh: seen.Fresh(cfg)}
	r.setup = func(l outbox.Layout) string {
		cfg := cfg
		cfg.Layout = l
		return seen.SetupCommand(cfg)
	}
	tables := existing(cfg, seen.State)
	if len(tables) == 0 {
		return r
	}
	samples := make([]*sample, len(tables))
	trials := make([]trial, len(tables))
	for i, t := range tables {
		samples[i] = newSample(ctx, conn, t, max(fewestPages, samplePages/len(tables)))
		trials[i] = samples[i].try(ctx, cfg.Layout)
	}
	r.samples = samples
	worst := worstSample(samples, trials)
	// Another mapping changes all messages. It is proposed for a first set-up, or if most rows fail and the stream has
	// no event of this slot. Where events have been delivered, odd rows are no reason for it.
	mostRowsFail := 2*trials[worst].failed > trials[worst].rows
	mayRemap := r.Fresh || !seen.Streamed && mostRowsFail
	p := &proposal{sample: samples[worst], given: cfg.Layout, layout: cfg.Layout, live: !r.Fresh}
	if mayRemap {
		p.all(ctx, subjectName(cfg))
	}
	p.age(ctx)
	if p.changed() {
		r.adopt(ctx, p, samples, mayRemap)
	}
	for i, s := range samples {
		r.rows(s, trials[i], mayRemap)
		r.age(ctx, cfg, s)
		r.unsent(ctx, cfg, s)
		r.unsentKinds(ctx, s)
		r.largeObjects(ctx, cfg, s)
		r.rowSecurity(s.Table, seen.Role)
		r.moves(ctx, conn, cfg, s.Table)
	}
	r.aggregate(cfg, samples)
	r.UniqueKeys = checkKeys(ctx, conn, tables, r.Layout)
	if r.Fresh {
		r.Findings = append(r.Findings, r.UniqueKeys...)
	}
	return r
}

// worstSample returns the index of the sample from which a proposal is derived: of those with rows, the one whose trial
// has the most failures.
func worstSample(samples []*sample, trials []trial) (worst int) {
	for i := range samples {
		if trials[i].failed > trials[worst].failed || samples[worst].rows == 0 {
			worst = i
		}
	}
	return worst
}

// rowSecurity warns if row level security hides rows of the table from the role.
func (r *Report) rowSecurity(t *slot.Table, role string) {
	if t.Rights.RowSecurity {
		hidden := rowset.RowSecurity(t, role)
		r.Findings.Add(finding.Warn, "row_security", finding.RowSecurity, hidden.Fix,
			"%s: events are delivered, but not audited, repaired or pruned", hidden.Text)
	}
}

// largeObjects adds a finding if the payload column holds only the OIDs of large objects, not the bodies. It checks a
// proposed column of type oid, and the values of a text column. Package slot reports a given column of type oid.
func (r *Report) largeObjects(ctx context.Context, cfg slot.Config, s *sample) {
	payload := s.Column(r.Layout.Column(outbox.ColumnPayload))
	if payload == nil {
		return
	}
	proposedOID := payload.Is("oid") && payload.Name != cfg.Layout.Column(outbox.ColumnPayload)
	if proposedOID || s.largeObjects(ctx, payload.Name) {
		r.Findings = append(r.Findings, s.LargeObjects(payload))
	}
}

// existing returns the served tables that exist. If there is none, it returns all tables that match by name, because a
// pattern does not serve those that lack the layout's columns.
func existing(cfg slot.Config, state slot.State) (tables []*slot.Table) {
	for _, one := range state.Each(cfg) {
		if one.Table.HoldsRows() {
			tables = append(tables, one.Table)
		}
	}
	if len(tables) > 0 {
		return tables
	}
	for i := range state.Tables {
		if state.Tables[i].HoldsRows() {
			tables = append(tables, &state.Tables[i])
		}
	}
	return tables
}

// adopt sets r.Layout to the proposed layout, and r.Setup to the command for it, if it suits all tables.
func (r *Report) adopt(ctx context.Context, p *proposal, samples []*sample, mayRemap bool) {
	tested := 0
	for _, s := range samples {
		if !p.suitsColumns(s) {
			return
		}
		// Without mayRemap the proposal changes only the column of created_at and no message, so rows need no trial.
		if mayRemap && !r.tryProposal(ctx, p, s) {
			return
		}
		tested += s.rows
	}
	r.Layout = p.layout
	r.Setup = r.command(p)
	if !r.Fresh {
		r.Setup += " --change-setup"
	}
	r.Setup += "  # if these are the right columns; "
	if tested == 0 {
		r.Setup += "not tested on any row"
	} else {
		r.Setup += "tested on " + human.Plural(tested, "row", "rows")
	}
}

// tryProposal reports whether the proposed layout passes the trial on a sample. If it fails on a table that lacks the
// columns of the given layout, it adds the finding, because no other trial can tell what is wrong with those rows.
func (r *Report) tryProposal(ctx context.Context, p *proposal, s *sample) (passed bool) {
	t := s.try(ctx, p.layout)
	if !t.passed() && !s.has(p.given) {
		r.rows(s, t, true)
	}
	return t.passed()
}

// rows adds the finding for the trial of a layout on a table's sample. Rows that cannot be stored are a failure if the
// report proposes a mapping that stores them (mayRemap, and r.Setup is set), and otherwise a warning.
func (r *Report) rows(s *sample, t trial, mayRemap bool) {
	unstorable := func(fix, text string, args ...any) {
		level := finding.Warn
		if mayRemap && r.Setup != "" {
			level = finding.Fail
			fix = r.Setup
		}
		r.Findings.Add(level, "rows", finding.RowsUnstorable, fix, text, args...)
	}
	switch {
	case t.failed > 0:
		unstorable("correct such rows and their writer, or map other columns with --column and --subject",
			"%d of %d sampled rows of %s cannot be stored, and a new one like them halts the relay: id %.80q, subject %.120q: %s",
			t.failed, t.rows, s.Name, t.first.ID, t.first.Subject, t.first.Reason)
	case t.badDefault != nil:
		unstorable(t.badDefault.fix(), "a row of %s with the default of column %s cannot be stored, and halts the relay: %s",
			s.Name, t.badDefault.column, t.badDefault.reason)
	case s.err != nil:
		r.Findings.Unknown("rows", "the rows of %s were not checked: %s", s.Name, s.err)
	case t.rows > 0:
		r.Findings.OK("rows", "%s of %s decoded to valid events", human.Plural(t.rows, "row", "rows"), s.Name)
	}
}

// age judges the column for created_at, by which retention tells the age of rows. If the given column will not do, it
// sets r.AgeFix to the command for the proposed layout (r.Setup), a new column or a mapping by hand. It also warns of a
// column without a time zone. A table that simply has no such column gets no finding: it may need no retention.
func (r *Report) age(ctx context.Context, cfg slot.Config, s *sample) {
	const part = outbox.ColumnCreatedAt
	given := cfg.Layout.Column(part)
	proposed := r.Layout.Column(part)
	if s.Column(proposed).Zoneless() {
		r.Findings.Add(finding.Warn, part, finding.TimeWithoutZone, "",
			"column %s of %s has no time zone: retention, --since and the audit's search for new rows read it as UTC", proposed, s.Name)
	}
	switch c := s.Column(given); {
	case s.dates(ctx, given): // the given column will do
	case proposed != given && proposed != "":
		r.AgeFix = r.Setup
		if !r.Fresh { // before the first set-up, that command is proposed anyway
			r.Findings.Add(finding.Warn, part, finding.TimeMissing, r.AgeFix, "retention cannot tell the age of rows of %s: column %s would do",
				s.Name, proposed)
		}
	case c == nil && given == part: // no column is mapped, and none has the default name
		// The default is the same for all present rows, so PostgreSQL does not rewrite them.
		add := fmt.Sprintf("ALTER TABLE %s ADD COLUMN %s timestamptz NOT NULL DEFAULT now();", s.Name.SQL(), part)
		r.AgeFix = sqlfix.Locking(add)
	default:
		r.AgeFix = "map a timestamp, a Unix time or RFC 3339 text with --column created_at=NAME"
		if c != nil {
			r.Findings.Add(finding.Warn, part, finding.TimeMissing, r.AgeFix, "column %s of %s (%s) holds no times that retention can read",
				given, s.Name, c.Type)
		}
	}
}

// MapByHand is the fix for tables that lack columns of the layout, if no other layout was found.
const MapByHand = "map a unique id and the body with --column id=NAME --column payload=NAME, and use only existing columns in --subject and --header"

// Amend returns a copy of the findings that slot.State has made from the catalog alone, in which an unknown column is a
// failure. Before a first set-up, the fix for a missing or unknown column becomes the proposed command, or else the
// advice to map the columns by hand.
func (r *Report) Amend(found finding.List) finding.List {
	found = slices.Clone(found)
	for i := range found {
		f := &found[i]
		if f.Code == finding.ColumnUnknown {
			f.Level = finding.Fail
		}
		lacksColumn := f.Code == finding.ColumnMissing || f.Code == finding.ColumnUnknown
		switch {
		case !r.Fresh || !lacksColumn:
		case r.Setup != "":
			f.Fix = r.Setup
		default:
			f.Fix = MapByHand
		}
	}
	return found
}
