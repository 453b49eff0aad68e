package slot

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/outbox"
)

// The bounds of [Mark.Parked]: every look at the catalogue reads the record, and so many events are more than a few bad
// ones.
const (
	maxParked      = 10_000
	maxParkedBytes = 1 << 20
)

// Park records that relay leaves out the events with these ids. Their rows stay in the table, also after somebody has
// mended them there: the slot sends a row only once. A *ParkError means that the server answers and the record cannot
// be written.
func Park(ctx context.Context, conn *pgx.Conn, cfg Config, ids []string) error {
	return park(ctx, conn, cfg, ids, nil)
}

// ParkReused is [Park] for ids that other events have. It also records that reason: once the other message has left the
// stream, the row would pass for a corrected poison event. A repair would send it, and an idempotent consumer would
// drop it.
func ParkReused(ctx context.Context, conn *pgx.Conn, cfg Config, ids []string) error {
	return park(ctx, conn, cfg, ids, ids)
}

// park adds ids to the parked ones in the slot's record. reused has those among them that are parked because another
// event has the same id. The error is a *ParkError if the list would be too long, or the server refuses the write for
// good.
func park(ctx context.Context, conn *pgx.Conn, cfg Config, ids, reused []string) error {
	var statement string // for the publication's owner, if this role cannot write the record
	err := updateRecord(ctx, conn, cfg, func(p *Publication, m *Mark) error {
		m.unpark(nil) // only drops the outdated entries of Reused
		more := without(ids, m.Parked)
		moreReused := without(reused, m.Reused)
		if len(more)+len(moreReused) == 0 {
			return nil
		}
		m.Parked = append(m.Parked, more...)
		m.Reused = append(m.Reused, moreReused...)
		statement = p.ownerSQL(cfg, *m)
		if m.parksTooMuch() {
			return &ParkError{SQL: statement, Err: fmt.Errorf("%d events would be parked, and the list holds %d ids or %d MiB: "+
				"correct the parked rows, then relay repair sends them and makes room", len(m.Parked), maxParked, maxParkedBytes>>20)}
		}
		return nil
	})
	if refusedForGood(err) {
		return &ParkError{Err: err, SQL: statement}
	}
	return err
}

// parksTooMuch does not count the ids that stand a second time in Reused.
func (m Mark) parksTooMuch() bool {
	m.Reused = nil
	return len(m.Parked) > maxParked || len(m.String()) > maxParkedBytes
}

// unpark removes ids from Parked, and keeps in Reused only what is still parked. That also cleans up after an earlier
// release, which unparks ids without knowing of Reused.
func (m *Mark) unpark(ids []string) {
	m.Parked = without(m.Parked, ids)
	m.Reused = without(m.Reused, without(m.Reused, m.Parked))
}

// without returns the ids that are not among others.
func without[T comparable](ids, others []T) []T {
	known := make(map[T]bool, len(others))
	for _, id := range others {
		known[id] = true
	}
	return slices.DeleteFunc(slices.Clone(ids), func(id T) bool { return known[id] })
}

// Unpark removes from the record the events that are stored by now, or that nobody misses.
func Unpark(ctx context.Context, conn *pgx.Conn, cfg Config, ids []string) error {
	return updateRecord(ctx, conn, cfg, func(_ *Publication, m *Mark) error {
		m.unpark(ids)
		return nil
	})
}

// Parked returns the ids of the parked events.
func Parked(ctx context.Context, conn *pgx.Conn, cfg Config) ([]string, error) {
	m, err := ReadMark(ctx, conn, cfg)
	return m.Parked, err
}

// Absent returns those of the ids that s.Table has no row for. xid is the last transaction that the caller has read
// from the slot. A commit is decoded before it becomes visible, so while xid is not visible an absent row proves
// nothing, and Absent returns none.
func (s State) Absent(ctx context.Context, conn *pgx.Conn, cfg Config, xid uint32, ids []string) (absent []string, err error) {
	id := s.Table.Column(cfg.Layout.Column(outbox.ColumnID))
	if id == nil {
		return nil, fmt.Errorf("table %s has no id column", cfg.Table)
	}
	var snapshot Snapshot
	err = pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{BeginQuery: "BEGIN READ ONLY; SET LOCAL row_security = off"}, func(tx pgx.Tx) error {
		return tx.QueryRow(ctx, `SELECT `+snapshotDocument+`, ARRAY(SELECT given.id FROM unnest($1::text[]) AS given (id)
			WHERE NOT EXISTS (SELECT FROM `+cfg.Table.SQL()+` t WHERE t.`+plain(id.Name)+` = given.id::`+id.Type+`))`,
			pgx.QueryExecModeExec, ids).Scan(&snapshot, &absent)
	})
	if err != nil || !snapshot.Sees(xid) {
		return nil, err
	}
	return absent, nil
}

// IsParked returns an SQL condition: the id of a row is in an array of texts. format writes an id as PostgreSQL sends
// it.
func (c Config) IsParked(ids string) string {
	return "format('%s', " + c.Column(outbox.ColumnID) + ") IN (SELECT unnest(" + ids + "::text[]))"
}

// Parked returns the number of parked events.
func (s State) Parked() int {
	return len(s.Publication.record().Parked)
}

// parked reports the events that relay has left out.
func (j *judge) parked() {
	if n := j.Parked(); n > 0 {
		j.Add(finding.Warn, "parked", finding.EventsParked, "relay repair  # after correcting the rows that relay verify names",
			"poison events were parked or skipped%s, and their rows stay in %s: %d", j.on, j.cfg.TableNames(), n)
	}
}

// JudgePark fails if this role cannot record parked events. If the relay runs already, that is only a warning: it halts
// at the next poison event instead.
func (s State) JudgePark(cfg Config, runs bool) (l finding.List) {
	level := finding.Fail
	if runs {
		level = finding.Warn
	}
	if s.Publication != nil && !s.Publication.MayRecord() {
		l.Add(level, "publication_owner", finding.PublicationForeign, s.GrantAdvice(cfg),
			"parked events cannot be recorded: role %s cannot write relay_state, and publication %s belongs to another role", s.Role, cfg.Publication)
	}
	return l
}

// MendSQL returns the statement that inserts a row again, so that it comes through the slot like any other. A person
// corrects the wrong column in it. Nothing in the row can end the quotes.
func (c Config) MendSQL(t *Table, id string) string {
	return c.CorrectSQL(t, &outbox.PoisonError{ID: id})
}

// CorrectSQL returns the statement that deletes the row of a poison event and inserts it again, so that the slot
// delivers it anew. A comment in it tells a person which column to correct, where that is known. The result is empty if
// t is nil.
func (c Config) CorrectSQL(t *Table, poison *outbox.PoisonError) string {
	id := poison.ID
	if t == nil {
		return ""
	}
	list, overriding := t.written()
	column := c.Column(outbox.ColumnID)
	if id == "" { // the id is empty or NULL, and format makes an empty text of both
		column = "format('%s', " + column + ")"
	}
	return fmt.Sprintf("WITH old AS (DELETE FROM %[1]s WHERE %[5]s = %[2]s RETURNING *) INSERT INTO %[1]s (%[3]s)%[4]s "+
		"SELECT /* put the right value in place of %[6]s */ %[3]s FROM old;",
		plain(c.Table.Schema)+"."+plain(c.Table.Name), quote.SQL(id), list, overriding, column, c.culprit(poison))
}

// culprit names the columns that make an event poison, in words for a comment inside an SQL statement that tells
// the operator what to correct. Where it cannot name them, it says "the wrong column".
func (c Config) culprit(poison *outbox.PoisonError) string {
	var columns []string
	switch poison.Part {
	case "":
	case outbox.PartSubject:
		for _, name := range c.Layout.Subject.Columns() {
			columns = append(columns, cmp.Or(c.Layout.Column(name), name))
		}
	default:
		columns = []string{c.Layout.Column(poison.Part)}
	}
	text := strings.Join(columns, " or ")
	if text == "" || strings.ContainsAny(text, "*\r\n") { // such a name could end the comment or the line
		return "the wrong column"
	}
	if poison.Fix != "" { // a change of the stream would let it store the event as it is
		text += ", unless the stream takes it by now"
	}
	return text
}

// written returns the list of the columns that an INSERT can write, which leaves out the generated ones. overriding is
// the clause that must follow the list if one of them is GENERATED ALWAYS AS IDENTITY, and otherwise empty.
func (t *Table) written() (list, overriding string) {
	var columns []string
	for _, c := range t.Columns {
		if c.Generated {
			continue
		}
		if c.Identity {
			overriding = " OVERRIDING SYSTEM VALUE"
		}
		columns = append(columns, plain(c.Name))
	}
	return strings.Join(columns, ", "), overriding
}

// plain returns a name for a statement. The names that relay gives need no quotes, which the log would have to escape.
func plain(name string) string {
	own := []string{"public", "outbox", DefaultPublication, outbox.ColumnCreatedAt}
	if slices.Contains(slices.Concat(own, outbox.RequiredColumns(), outbox.OptionalColumns()), name) {
		return name
	}
	return pgx.Identifier{name}.Sanitize()
}
