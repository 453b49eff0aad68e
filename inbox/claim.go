package inbox

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/consumer/inboxdb"
)

// claims is the result of claiming the events of a batch: of inserting them into processed_events, and raising the last
// numbers of their aggregates. A claim waits for another transaction that has the same event or the same numbered
// aggregate.
type claims struct {
	consumer      string
	batch         []*delivery
	fingerprinted bool             // the claim stores fingerprints; see collision.go
	won           map[string]bool  // the ids that were not processed before
	last          map[string]int64 // the aggregates' last numbers before the batch; 0: none
	at            time.Time        // the processed_at of the claim, if the batch has one event; see attempt.go
}

// queueClaim adds the statement that claims a batch: it inserts the events' ids into processed_events, and raises the
// last numbers of their aggregates. The returned claims are filled in when the statements run.
func (s *service) queueClaim(statements *pgx.Batch, batch []*delivery) *claims {
	c := &claims{consumer: s.Name, batch: batch, won: make(map[string]bool, len(batch))}
	var events []*delivery // a batch can have an event twice
	for _, d := range batch {
		if _, seen := c.won[d.ID]; !seen {
			c.won[d.ID] = false
			events = append(events, d)
		}
	}
	from := rowsOf(s.Name, len(events))
	addColumn(from, "event_id", "text", events, func(d *delivery) string { return d.ID })
	storedColumns := "event_id"
	c.fingerprinted = s.extended && slices.ContainsFunc(batch, (*delivery).mayCollide)
	if c.fingerprinted {
		addColumn(from, "fingerprint", "bytea", events, (*delivery).fingerprint)
		storedColumns += ", fingerprint"
	}
	numbered := slices.ContainsFunc(events, (*delivery).numbered)
	if numbered {
		c.last = map[string]int64{}
		addNumberColumns(from, events)
	}
	statement := claimSQL(from.sql(), storedColumns, s.table.ConflictTarget(), numbered, c.timed())
	statements.Queue(statement, from.args...).Query(c.scan)
	return c
}

// addNumberColumns adds each event's aggregate and number. An event without a number gets an empty aggregate, which
// claimSQL skips.
func addNumberColumns(to *rowSource, events []*delivery) {
	addColumn(to, "aggregate_id", "text", events, func(d *delivery) string {
		if !d.numbered() {
			return ""
		}
		return d.AggregateID
	})
	addColumn(to, "sequence", "bigint", events, func(d *delivery) int64 { return d.Sequence })
}

// timed reports whether the claim returns its processed_at. Only a single event needs that, to recognise its own claim
// after a handler has ended the transaction.
func (c *claims) timed() bool { return len(c.batch) == 1 }

// scan reads the rows of claimSQL: the claimed events into c.won, and their aggregates' previous numbers into c.last.
func (c *claims) scan(rows pgx.Rows) error {
	var name string // the id of an event or of an aggregate
	var previous int64
	columns := []any{&name, &previous}
	if c.timed() {
		columns = append(columns, inboxdb.IntoTime(&c.at))
	}
	_, err := pgx.ForEachRow(rows, columns, func() error {
		isEvent := previous < 0 // a claimed event has -1 in place of an aggregate's last number
		if isEvent {
			c.won[name] = true
		} else {
			c.last[name] = previous
		}
		return nil
	})
	return err
}

// claimSQL returns the statement that claims events: it inserts them into processed_events and, if numbered, raises
// their aggregates' numbers in inbox_sequences. events is the SQL of a table with a row for each event, stored
// lists the columns to copy from it, and target is that of ON CONFLICT.
//
// The statement returns a row (id, -1) for each event that it claims, and (aggregate, previous number) for each of
// their aggregates. If timed, each row also has its processed_at. It locks events and aggregates in sorted order, so
// that two claims never deadlock. IS TRUE makes PostgreSQL hash the claimed ids; as a join it would loop over them,
// since it expects ten elements in an array. The casts are for an application's own table, which may pad its ids, or
// keep times without a zone.
//
// A dead letter keeps its claim. So if the claim is won again, somebody has deleted it for a replay, and the dead
// letter goes: its retry would be a second effect.
func claimSQL(events, stored, target string, numbered, timed bool) string {
	at := ""
	if timed {
		at = ", " + inboxdb.MicrosOf + "processed_at::timestamptz" + inboxdb.MicrosEnd
	}
	claimed := `WITH claimed AS (INSERT INTO processed_events (consumer, ` + stored + `) SELECT $1, ` + stored + ` FROM ` + events + `
		ORDER BY event_id ON CONFLICT ` + target + ` DO NOTHING RETURNING event_id::text, -1::bigint` + at + `),
		revived AS (DELETE FROM inbox_dead WHERE consumer = $1 AND event_id = ANY (ARRAY(SELECT event_id FROM claimed)))`
	if !numbered {
		return claimed + ` TABLE claimed`
	}
	return claimed + `, advanced AS (
		INSERT INTO inbox_sequences AS s (consumer, aggregate_id, sequence)
		SELECT $1, aggregate_id, max(sequence) FROM ` + events + `
		WHERE aggregate_id <> '' AND (event_id IN (SELECT event_id FROM claimed)) IS TRUE GROUP BY aggregate_id ORDER BY aggregate_id
		ON CONFLICT (consumer, aggregate_id) DO UPDATE
		SET previous = s.sequence, sequence = greatest(s.sequence, excluded.sequence), processed_at = now()
		RETURNING aggregate_id, previous` + at + `)
	TABLE claimed UNION ALL TABLE advanced`
}

// fresh returns the events that this claim has won, because they were not processed before. It uses c.won up, so it can
// be called only once. The error is a *collisionError if one of the other events is no duplicate, but has the id of a
// different event.
func (c *claims) fresh(ctx context.Context, tx pgx.Tx) ([]*delivery, error) {
	fresh := make([]*delivery, 0, len(c.batch))
	var processed []*delivery
	for _, d := range c.batch {
		if c.won[d.ID] {
			c.won[d.ID] = false // if the batch has the event twice, the second one is a duplicate
			fresh = append(fresh, d)
		} else if c.fingerprinted && d.mayCollide() {
			processed = append(processed, d)
		}
	}
	if err := checkCollisions(ctx, tx, c.consumer, processed); err != nil {
		return nil, err
	}
	if len(fresh) == 0 { // the acks will rest on the claims of other transactions alone
		return nil, inboxdb.RequireStandby(ctx, tx)
	}
	return fresh, nil
}

// rowSource passes a row for each event to a statement, as the table e. $1 is the consumer. A single event goes as
// scalars: PostgreSQL would plan a statement anew for each array of one element.
type rowSource struct {
	single        bool
	names, values []string
	args          []any
}

func rowsOf(consumer string, events int) *rowSource {
	return &rowSource{single: events == 1, args: []any{consumer}}
}

// addColumn adds a column to the table that a statement gets as its arguments, with the value of each event: as a
// scalar for a single event, and otherwise as an array.
func addColumn[T any](to *rowSource, name, sqlType string, events []*delivery, value func(*delivery) T) {
	if to.single {
		to.args = append(to.args, value(events[0]))
	} else {
		all := make([]T, len(events))
		for i, d := range events {
			all[i] = value(d)
		}
		to.args = append(to.args, all)
		sqlType += "[]"
	}
	to.names = append(to.names, name)
	to.values = append(to.values, "$"+strconv.Itoa(len(to.args))+"::"+sqlType)
}

func (s *rowSource) sql() string {
	values := strings.Join(s.values, ", ")
	names := strings.Join(s.names, ", ")
	if s.single {
		return "(VALUES (" + values + ")) e (" + names + ")"
	}
	return "unnest(" + values + ") e (" + names + ")"
}
