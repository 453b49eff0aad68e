package fit

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// mostCost is the planner's highest estimate for the search of one row. It admits the scan of a few thousand pages, or
// an index in each of some hundred partitions.
const mostCost = 5000

// lookUp returns a row that has the message's id in a column. It returns nil if there is none, or if the search would
// scan a large table.
func (j *job) lookUp(ctx context.Context, m Published, column string) (*pair, error) {
	if j.Column(column).Is("smallint", "integer", "bigint") && !numeric(m.ID) {
		return nil, nil
	}
	p := &pair{Published: m, column: column}
	cheap, err := j.isCheap(ctx, p)
	if err != nil || !cheap {
		return nil, err
	}
	p.event, err = j.eventOf(ctx, p, j.layout)
	if err != nil || p.event == nil {
		return nil, err
	}
	p.sameBody = p.hasPayload() && sameBody(ctx, j.conn, m.Body, p.event.Payload)
	if m.Subject == p.event.Subject {
		return p, nil
	}
	p.template, err = j.templateOf(ctx, p)
	return p, err
}

// selectRow returns the query for a pair's row.
func (j *job) selectRow(p *pair, list string) string {
	return fmt.Sprintf("SELECT %s FROM %s WHERE %s = %s", list, j.Name.SQL(), identifier(p.column), quote.SQL(p.ID))
}

// isCheap asks the planner, once for each column. Unlike the table's own indexes, its estimate also covers partitions
// and inheritance children.
func (j *job) isCheap(ctx context.Context, p *pair) (bool, error) {
	if cheap, known := j.cheap[p.column]; known {
		return cheap, nil
	}
	var plans [1]struct {
		Plan struct {
			Cost float64 `json:"Total Cost"`
		}
	}
	err := brief(ctx, j.conn, func(tx pgx.Tx) error {
		return tx.QueryRow(ctx, "EXPLAIN (FORMAT JSON) "+j.selectRow(p, "*"), pgx.QueryExecModeExec).Scan(&plans)
	})
	if err != nil {
		return false, err
	}
	j.cheap[p.column] = plans[0].Plan.Cost <= mostCost
	return j.cheap[p.column], nil
}

// eventOf returns the event that a layout makes of a pair's row, or nil.
func (j *job) eventOf(ctx context.Context, p *pair, l outbox.Layout) (found *outbox.Event, err error) {
	table := rowset.Table{Config: slot.Config{Table: j.Name, Layout: l}, Catalog: j.Table}
	err = brief(ctx, j.conn, func(tx pgx.Tx) error {
		return table.Decode(ctx, tx, j.selectRow(p, "*")+" LIMIT 1", func(ev *outbox.Event) { found = new(*ev) })
	})
	return found, err
}

// valuesOf returns columns of a pair's row as text, cut to the length of a subject.
func (j *job) valuesOf(ctx context.Context, p *pair, columns []string) (values []string, err error) {
	var list []string
	for _, name := range columns {
		list = append(list, fmt.Sprintf(`coalesce(left(%s::text, %d), '') COLLATE "C"`, identifier(name), outbox.MaxSubjectBytes))
	}
	query := j.selectRow(p, "ARRAY["+strings.Join(list, ", ")+"]::text[]") + " LIMIT 1"
	err = brief(ctx, j.conn, func(tx pgx.Tx) error {
		return tx.QueryRow(ctx, query, pgx.QueryExecModeExec).Scan(&values)
	})
	return values, err
}

func timedOut(err error) bool {
	const queryCanceled, lockNotAvailable = "57014", "55P03"
	e, is := errors.AsType[*pgconn.PgError](err)
	return is && (e.Code == queryCanceled || e.Code == lockNotAvailable)
}

// sameBody lets jsonb ignore the formatting of JSON, including that of numbers.
func sameBody(ctx context.Context, conn *pgx.Conn, a, b []byte) (same bool) {
	same = bytes.Equal(a, b)
	if same || !json.Valid(a) || !json.Valid(b) {
		return same
	}
	err := conn.QueryRow(ctx, "SELECT $1::text::jsonb = $2::text::jsonb", pgx.QueryExecModeExec, string(a), string(b)).Scan(&same)
	return same || err != nil // jsonb refuses some valid JSON, which is no evidence of a difference
}
