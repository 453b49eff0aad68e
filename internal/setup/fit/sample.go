package fit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/postgres/pgtext"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// The size of a sample.
const (
	samplePages = 200  // of all tables together
	fewestPages = 10   // of each
	firstRows   = 1000 // if those pages are empty, as in a bloated table
)

// sample is a repeatable selection of a table's rows. They stay in PostgreSQL, and each question is a query. After an
// error the sample counts as empty.
type sample struct {
	*slot.Table
	conn   *pgx.Conn
	unique []string // the columns with a unique index of their own
	query  string   // selects the sampled rows
	rows   int      // their number; 0 after an error
	err    error    // of the first question that has failed; no other is asked after it

	defaults defaults
}

// brief runs statements that only read, and give up early on a large or locked table.
func brief(ctx context.Context, conn *pgx.Conn, do func(pgx.Tx) error) error {
	const begin = `BEGIN READ ONLY; SET LOCAL statement_timeout = '5s'; SET LOCAL lock_timeout = '1s';
		SET LOCAL row_security = off; SET LOCAL jit = off;`
	return pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{BeginQuery: begin + pgtext.SetLocal()}, do)
}

// unreadable returns why the role cannot see all rows of the table, or nil.
func unreadable(t *slot.Table) error {
	switch {
	case !t.Rights.Schema || !t.Rights.Select:
		return errors.New("this role may not read them")
	case t.Rights.RowSecurity:
		return errors.New("row level security hides them")
	}
	return nil
}

const shapeSQL = `WITH RECURSIVE tree (relid) AS (SELECT $1::oid UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = relid)
	SELECT (SELECT coalesce(sum(pg_relation_size(relid)), 0)::bigint / current_setting('block_size')::int FROM tree),
		ARRAY(SELECT a.attname::text FROM pg_index i JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = i.indkey[0]
			WHERE i.indrelid = $1::oid AND i.indisunique AND i.indisvalid AND i.indnkeyatts = 1 AND i.indpred IS NULL
			ORDER BY NOT i.indisprimary, a.attnum)`

// newSample defines a sample of about so many pages of a table, or of all of a smaller one, and counts its rows. It
// also reads the table's unique columns and constant defaults. After an error, which stays in s.err, the sample counts
// as empty.
func newSample(ctx context.Context, conn *pgx.Conn, t *slot.Table, pages int) *sample {
	all := "SELECT * FROM " + t.Name.SQL()
	s := &sample{Table: t, conn: conn, query: all}
	tablePages := s.readShape(ctx)
	tooLarge := tablePages > pages
	if tooLarge {
		percent := 100 * float64(pages) / float64(tablePages)
		s.query += fmt.Sprintf(" TABLESAMPLE SYSTEM (%g) REPEATABLE (0)", percent)
	}
	s.rows = s.number(ctx, "count(*)")
	if tooLarge && s.rows == 0 { // the sampled pages are empty, as in a bloated table
		s.query = fmt.Sprintf("%s LIMIT %d", all, firstRows)
		s.rows = s.number(ctx, "count(*)")
	}
	return s
}

// readShape sets s.unique and s.defaults, and returns the table's size with its partitions and children. It sets s.err
// if that fails, or if the role cannot see all rows.
func (s *sample) readShape(ctx context.Context) (pages int) {
	s.ask(ctx, func(tx pgx.Tx) (err error) {
		if err := tx.QueryRow(ctx, shapeSQL, pgx.QueryExecModeExec, s.OID).Scan(&pages, &s.unique); err != nil {
			return err
		}
		if s.defaults, err = readDefaults(ctx, tx, s.Table); err != nil {
			return err
		}
		return unreadable(s.Table)
	})
	return pages
}

func (s *sample) ask(ctx context.Context, do func(pgx.Tx) error) {
	if s.err == nil {
		s.err = brief(ctx, s.conn, do)
	}
	if s.err != nil {
		s.rows = 0
	}
}

// knownEmpty reports whether the table has no rows, as opposed to rows that could not be sampled.
func (s *sample) knownEmpty() bool { return s.rows == 0 && s.err == nil }

// number evaluates an aggregate over the rows.
func (s *sample) number(ctx context.Context, aggregate string) (n int) {
	s.ask(ctx, func(tx pgx.Tx) error {
		return tx.QueryRow(ctx, "SELECT "+aggregate+" FROM ("+s.query+") AS o", pgx.QueryExecModeExec).Scan(&n)
	})
	return n
}

// filled reports whether an expression is not NULL in some row.
func (s *sample) filled(ctx context.Context, expression string) bool {
	return s.rows > 0 && s.number(ctx, "count("+expression+")") > 0
}

// documents reports whether a column can hold bodies, by its type or its values.
func (s *sample) documents(ctx context.Context, c slot.Column) bool {
	return c.Is("json", "jsonb", "bytea", "xml") || c.HoldsText() && s.filled(ctx, "nullif(substr("+identifier(c.Name)+", 1, 1) = '{', false)")
}

// distinct reports whether each row has a value of its own in a column.
func (s *sample) distinct(ctx context.Context, column string) bool {
	return s.rows == 0 || s.number(ctx, "count(*) - count(DISTINCT "+identifier(column)+"::text)") == 0
}

// dates reports whether a column tells the age of rows, as far as the sample shows.
func (s *sample) dates(ctx context.Context, column string) bool {
	instant := s.Column(column).Instant()
	return instant != "" && (s.filled(ctx, instant) || s.rows == 0)
}

// largeObjects reports whether all values of a text column are the OIDs of large objects, as Hibernate writes a @Lob
// String.
func (s *sample) largeObjects(ctx context.Context, column string) bool {
	if c := s.Column(column); c == nil || !c.HoldsText() || s.rows == 0 {
		return false
	}
	return s.number(ctx, fmt.Sprintf(`coalesce(every(CASE WHEN octet_length(%[1]s) > 10 THEN false
		WHEN %[1]s COLLATE "C" !~ '^[0-9]+$' THEN false WHEN %[1]s::bigint > 4294967295 THEN false
		ELSE EXISTS (SELECT FROM pg_largeobject_metadata m WHERE m.oid = %[1]s::bigint::oid) END) FILTER (WHERE %[1]s IS NOT NULL)::int, 0)`,
		"o."+identifier(column))) == 1
}

// has reports whether the table has the columns that a layout requires.
func (s *sample) has(l outbox.Layout) bool {
	return !slices.ContainsFunc(l.Required(), func(name string) bool { return s.Column(name) == nil })
}

// trial is what the decoder makes of a sample, and of the defaults.
type trial struct {
	rows, failed int
	first        *outbox.PoisonError // of the first row that has failed
	badDefault   *badDefault         // the first default that cannot be stored
}

func (t trial) passed() bool { return t.failed == 0 && t.badDefault == nil }

// countRow adds a decoded row. poison is why it cannot be stored, or nil.
func (t *trial) countRow(poison *outbox.PoisonError) {
	t.rows++
	if poison != nil {
		t.failed++
		t.first = cmp.Or(t.first, poison)
	}
}

// try decodes the sampled rows and the constant defaults with a layout, and returns what cannot be stored. The result
// is zero if there is nothing to decode, or if the table lacks a column that the layout requires. An error stays in
// s.err.
func (s *sample) try(ctx context.Context, l outbox.Layout) (result trial) {
	nothingToDecode := s.rows == 0 && len(s.defaults) == 0
	if nothingToDecode || !s.has(l) {
		return result
	}
	s.ask(ctx, func(tx pgx.Tx) (err error) {
		if result.badDefault, err = s.defaults.try(ctx, tx, s.Table, l); err != nil {
			return err
		}
		if s.rows == 0 {
			return nil
		}
		return decode(ctx, tx, s.Table, l, s.query, result.countRow)
	})
	return result
}

// decode visits each row of a query with the reason why it cannot be stored, or nil. It applies all rules but the limit
// on a message's size, which no layout can change.
func decode(ctx context.Context, tx pgx.Tx, t *slot.Table, l outbox.Layout, query string, visit func(*outbox.PoisonError)) error {
	return decodeEvents(ctx, tx, t, l, query, func(ev *outbox.Event) {
		poison, _ := errors.AsType[*outbox.PoisonError](ev.Check(outbox.Limits{}))
		visit(poison)
	})
}

// decodeEvents visits the event of each row of a query, without its real payload.
func decodeEvents(ctx context.Context, tx pgx.Tx, t *slot.Table, l outbox.Layout, query string, visit func(*outbox.Event)) error {
	l = with(l, outbox.ColumnPayload, l.Column(outbox.ColumnID)) // so that no payload is transferred
	table := rowset.Table{Config: slot.Config{Table: t.Name, Layout: l}, Catalog: t}
	return table.Decode(ctx, tx, query, visit)
}

func identifier(name string) string { return pgx.Identifier{name}.Sanitize() }
