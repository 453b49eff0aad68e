package slot

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/quote"
	"github.com/relay/relay/outbox"
)

// The bounds of [Mark.Parked]: every look at the catalogue reads the comment, and so many events are more than a few bad
// ones.
const (
	maxParked      = 10_000
	maxParkedBytes = 1 << 20
)

// Park notes that relay leaves out the events with these ids. Their rows stay in the table, also after somebody has
// mended them there: the slot sends a row only once. A *ParkError means that the server answers and the note cannot be
// written.
func Park(ctx context.Context, conn *pgx.Conn, cfg Config, ids []string) error {
	var statement string
	err := remark(ctx, conn, cfg, func(comment string) (string, error) {
		m, others := parseMark(comment)
		more := without(ids, m.Parked)
		if len(more) == 0 {
			return "", nil
		}
		statement = parkSQL(cfg, others != comment, more)
		if n := len(m.Parked) + len(more); n > maxParked || len(comment)+len(statement) > maxParkedBytes {
			return "", &ParkError{Err: fmt.Errorf("%d events would be parked, more than the comment of publication %q may hold: "+
				"so many are not a few bad events", n, cfg.Publication), SQL: statement}
		}
		return statement, nil
	})
	passing := []string{"08", "25", "40", "53", "55", "57"} // classes of errors after which another attempt can succeed
	if code := sqlState(err); code != "" && !slices.Contains(passing, code[:2]) {
		return &ParkError{Err: err, SQL: statement}
	}
	return err
}

// without returns the ids that are not among others.
func without(ids, others []string) []string {
	known := make(map[string]bool, len(others))
	for _, id := range others {
		known[id] = true
	}
	return slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return known[id] })
}

// parkSQL returns the statement that adds ids to the mark.
func parkSQL(cfg Config, marked bool, ids []string) string {
	list, err := json.Marshal(ids)
	if err != nil {
		panic(err) // strings can always be encoded
	}
	present := "c"
	if !marked {
		present = "(coalesce(c, '') || " + quote.SQL(Mark{}.String()) + ")"
	}
	return commentSQL(cfg, fmt.Sprintf(`regexp_replace(%[1]s, ']?}$', '') || CASE right(%[1]s, 2) WHEN ']}' THEN ',' ELSE ',"parked":[' END || %[2]s`,
		present, quote.SQL(strings.TrimPrefix(string(list), "[")+"}")))
}

// Unpark forgets the note on events that are stored by now, or that nobody misses.
func Unpark(ctx context.Context, conn *pgx.Conn, cfg Config, ids []string) error {
	return remark(ctx, conn, cfg, func(comment string) (string, error) {
		m, others := parseMark(comment)
		rest := without(m.Parked, ids)
		if len(rest) == len(m.Parked) {
			return "", nil
		}
		m.Parked = rest
		return commentSQL(cfg, quote.SQL(others+m.String())), nil
	})
}

// Parked returns the ids of the parked events.
func Parked(ctx context.Context, conn *pgx.Conn, cfg Config) ([]string, error) {
	var comment string
	err := conn.QueryRow(ctx, commentOf, cfg.Publication).Scan(&comment)
	m, _ := parseMark(comment)
	return m.Parked, err
}

// IsParked returns an SQL condition: the id of a row is in an array of texts. format writes an id as PostgreSQL sends it.
func (c Config) IsParked(ids string) string {
	return "format('%s', " + c.Column(outbox.ColumnID) + ") IN (SELECT unnest(" + ids + "::text[]))"
}

// Parked returns the number of parked events.
func (s State) Parked() int {
	if s.Publication == nil {
		return 0
	}
	return len(s.Publication.Mark().Parked)
}

// parked reports the events that relay has left out.
func (j *judge) parked() {
	if n := j.Parked(); n > 0 {
		j.Add(finding.Warn, "parked", finding.EventsParked, "relay repair",
			"events that could not be stored were left out%s, and their rows stay in %s: %d", j.on, j.cfg.TableNames(), n)
	}
}

// JudgePark judges whether this role may park events. A relay that runs already halts at the next poison event instead.
func (s State) JudgePark(cfg Config, runs bool) (l finding.List) {
	level := finding.Fail
	if runs {
		level = finding.Warn
	}
	if s.Publication != nil && !s.Publication.MayComment {
		l.Add(level, "publication_owner", finding.PublicationForeign,
			"ALTER PUBLICATION "+plain(cfg.Publication)+" OWNER TO "+plain(s.Role)+";  -- as a superuser",
			"publication %s belongs to another role: relay notes parked events in its comment, which only the owner may change", cfg.Publication)
	}
	return l
}

// MendSQL returns the statement that inserts a row again, so that it comes through the slot like any other. A person
// corrects the wrong column in it. Nothing in the row can end the quotes.
func (c Config) MendSQL(t *Table, id string) string {
	if t == nil {
		return ""
	}
	list, overriding := t.written()
	column := c.Column(outbox.ColumnID)
	if id == "" { // or NULL
		column = "format('%s', " + column + ")"
	}
	return fmt.Sprintf("WITH old AS (DELETE FROM %[1]s WHERE %[5]s = %[2]s RETURNING *) INSERT INTO %[1]s (%[3]s)%[4]s "+
		"SELECT /* put the right value in place of the wrong column */ %[3]s FROM old;",
		plain(c.Table.Schema)+"."+plain(c.Table.Name), quote.SQL(id), list, overriding, column)
}

// written lists the columns that an INSERT writes, and returns what the INSERT needs after them.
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
