package effects

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/stream"
)

// Database is the inbox's tables in a consumer's database. It belongs to one goroutine.
type Database struct {
	conn     *pgx.Conn
	stream   string
	extended bool // it has the optional tables, such as inbox_consumers
	history  bool // inbox_consumers has that column
}

// Open finds out which of the inbox's later tables and columns the database has. Its query also names processed_events
// and inbox_dead, only in order to fail if they cannot be read. stream is the name of the stream whose messages are
// looked up.
func Open(ctx context.Context, conn *pgx.Conn, stream string) (*Database, error) {
	db := &Database{conn: conn, stream: stream}
	err := conn.QueryRow(ctx, `SELECT to_regclass('inbox_horizons') IS NOT NULL,
			EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('inbox_consumers') AND attname = 'history') FROM (SELECT) one
		WHERE NOT EXISTS (SELECT FROM processed_events, inbox_dead WHERE false)`).Scan(&db.extended, &db.history)
	if err != nil {
		return nil, fmt.Errorf("read the inbox's tables: %w", err)
	}
	return db, nil
}

// NameOf returns the name under which a JetStream consumer keeps its records in this database. That is the name
// registered in inbox_consumers, or else the durable name itself if some table has a row under it, or else "".
func (db *Database) NameOf(ctx context.Context, durable string) (name string, err error) {
	if !db.extended {
		err = db.conn.QueryRow(ctx, `SELECT coalesce(`+nameInFirstTables+`, '')`, durable).Scan(&name)
		return name, err
	}
	const query = `SELECT coalesce((SELECT consumer FROM inbox_consumers WHERE durable = $1 AND stream = $2),
		` + nameInFirstTables + `, ` + nameInLaterTables + `, '')`
	err = db.conn.QueryRow(ctx, query, durable, db.stream).Scan(&name)
	return name, err
}

// Only relay's packages register their JetStream consumers. Any other service shows by a row under that name, which
// need not be a claim: pruning leaves none of an idle service. Each ORDER BY keeps the look-up on its index.
const (
	nameInFirstTables = `(SELECT consumer FROM processed_events WHERE consumer = $1 ORDER BY event_id LIMIT 1),
		(SELECT consumer FROM inbox_dead WHERE consumer = $1 ORDER BY event_id LIMIT 1)`
	nameInLaterTables = `(SELECT consumer FROM inbox_horizons WHERE consumer = $1),
		(SELECT consumer FROM inbox_discarded WHERE consumer = $1 ORDER BY event_id LIMIT 1)`
)

// History returns what a service has recorded of a JetStream consumer, in the database and in the consumer's
// metadata. Its names begin with the given one.
func (db *Database) History(ctx context.Context, c *stream.Consumer, name string) (inboxrow.History, error) {
	var column []byte
	if db.history {
		err := db.conn.QueryRow(ctx, `SELECT (SELECT history FROM inbox_consumers WHERE stream = $1 AND durable = $2)`, db.stream, c.Name).Scan(&column)
		if err != nil {
			return inboxrow.History{}, fmt.Errorf("read the history of consumer %q: %w", c.Name, err)
		}
	}
	h := inboxrow.ParseHistory(column, c.Created())
	now := inboxrow.Position{Sequence: c.DoneThrough(), At: c.At}
	h.Filters = h.WithCopy(c.Metadata(inboxrow.CopyKey), c.Subjects(), now)
	h.Names = append([]string{name}, slices.DeleteFunc(h.Names, func(earlier string) bool { return earlier == name })...)
	return h, nil
}

// start returns the start that inbox.Serve has recorded for a service, or nil.
func (db *Database) start(ctx context.Context, name string) (start *inboxrow.Start, err error) {
	if !db.history {
		return nil, nil //nolint:nilnil // tables of an earlier version have no start
	}
	const query = `SELECT (SELECT history FROM inbox_consumers WHERE stream = $1 AND durable = $2)`
	if err := db.conn.QueryRow(ctx, query, db.stream, inboxrow.StartKey(name)).Scan(&start); err != nil {
		return nil, fmt.Errorf("read the start of consumer %q: %w", name, err)
	}
	return start, nil
}

// One statement reads all tables, since an event moves between them. Each LIMIT keeps the look-up on its index. e.id
// must be qualified, because an application's own processed_events often has a column id.
const (
	recordsSelect = `SELECT e.id, r.* FROM unnest($2::text[]) e (id), LATERAL (%s
		(SELECT CASE WHEN attempts < 0 THEN 'waiting' ELSE 'dead' END, failed_at FROM inbox_dead d
			WHERE consumer = $1 AND event_id = e.id AND NOT ` + inboxrow.IsNote + ` LIMIT 1)
		UNION ALL (SELECT 'handled', processed_at FROM processed_events WHERE consumer = $1 AND event_id = e.id LIMIT 1) %s LIMIT 1) r`
	discardedSelect = `(SELECT 'discarded', discarded_at FROM inbox_discarded WHERE consumer = $1 AND event_id = e.id LIMIT 1) UNION ALL`
	heldSelect      = `UNION ALL (SELECT 'waiting', due_at FROM inbox_held WHERE consumer = $1 AND event_id = e.id LIMIT 1)`
)

// Records returns a consumer's record of each message, under the first of its names that has one.
func (db *Database) Records(ctx context.Context, names []string, messages []stream.Message) ([]Record, error) {
	records := make([]Record, len(messages))
	for _, name := range names {
		if err := db.addRecords(ctx, name, messages, records); err != nil {
			return nil, fmt.Errorf("read the records of consumer %q: %w", name, err)
		}
	}
	return records, nil
}

// addRecords looks up the messages that have no record yet; records has a place for each message. A message can be
// recorded under three ids: its id with its source, its plain id, or its stream sequence. Each takes one query for the
// messages that are still without a record, so the first id that has a record counts.
func (db *Database) addRecords(ctx context.Context, name string, messages []stream.Message, records []Record) error {
	for _, idOf := range []func(*stream.Message) string{qualifiedID, plainID, db.unnamedID} {
		var ids []string
		for i := range messages {
			if records[i].exists() {
				continue
			}
			id := idOf(&messages[i])
			records[i].ID = id // the key for the result below
			if id != "" {
				ids = append(ids, id)
			}
		}
		found, err := db.lookUp(ctx, name, ids)
		if err != nil {
			return err
		}
		for i, r := range records {
			if !r.exists() {
				records[i] = found[r.ID]
			}
		}
	}
	return nil
}

// plainID returns the message's id, "" if PostgreSQL cannot store it as text.
func plainID(m *stream.Message) string {
	if inboxrow.Text(m.EventID) != m.EventID {
		return ""
	}
	return m.EventID
}

// qualifiedID returns the id under which a message is recorded if another source has used its id first, "" if that
// cannot happen to it.
func qualifiedID(m *stream.Message) string {
	if !m.FromRelay() || !inboxrow.MayCollide(m.EventID) {
		return ""
	}
	return inboxrow.Text(inboxrow.Qualified(m.EventID, m.Origin))
}

func (db *Database) unnamedID(m *stream.Message) string {
	return inboxrow.Unnamed(db.stream, m.Sequence)
}

// lookUp returns the records that a consumer has for some ids, by id.
func (db *Database) lookUp(ctx context.Context, name string, ids []string) (map[string]Record, error) {
	found := make(map[string]Record, len(ids))
	if len(ids) == 0 {
		return found, nil
	}
	statement := fmt.Sprintf(recordsSelect, "", "")
	if db.extended {
		statement = fmt.Sprintf(recordsSelect, discardedSelect, heldSelect)
	}
	rows, err := db.conn.Query(ctx, statement, name, ids)
	if err != nil {
		return nil, err
	}
	r := Record{Name: name}
	var at pgtype.Timestamptz
	_, err = pgx.ForEachRow(rows, []any{&r.ID, &r.State, &at}, func() error {
		r.At = at.Time
		found[r.ID] = r
		return nil
	})
	return found, err
}

// recordedHorizon returns how far inbox.Prune has pruned the records of these names, according to inbox_horizons, plus
// a margin for the clocks. Without a row there, the result is not Certain. A row without a time means that nothing was
// pruned, and leaves Before zero.
func (db *Database) recordedHorizon(ctx context.Context, names []string) (h Horizon, err error) {
	if !db.extended {
		return h, nil
	}
	var before *time.Time
	err = db.conn.QueryRow(ctx, `SELECT count(*) > 0, max(pruned_before) FROM inbox_horizons WHERE consumer = ANY ($1::text[])`, names).Scan(&h.Certain, &before)
	if before != nil {
		h.Before = before.Add(clockMargin(ctx))
	}
	return h, err
}

// possibleHorizon returns how far the records can have been pruned: up to the oldest one, and never the last minute.
func (db *Database) possibleHorizon(ctx context.Context, names []string) (h Horizon, err error) {
	err = db.conn.QueryRow(ctx, `SELECT least(min(processed_at) + make_interval(secs => $2), now() - make_interval(secs => $2))
		FROM processed_events WHERE consumer = ANY ($1::text[])`, names, clockMargin(ctx).Seconds()).Scan(&h.Before)
	return h, err
}

// expired counts the messages that left the stream before the consumer had them: the ranges in inbox_expired, and the
// latest messages before the stream's first sequence, of which latest is the number. It counts the union, because the
// two can overlap, and so can the ranges of several partitions.
func (db *Database) expired(ctx context.Context, names []string, latest, first uint64) (n uint64, err error) {
	if !db.extended {
		return latest, nil
	}
	err = db.conn.QueryRow(ctx, `SELECT coalesce(sum(upper(r) - lower(r)), 0)::bigint FROM unnest((SELECT range_agg(span) FROM (
			SELECT int8range(first_sequence, last_sequence, '[]') FROM inbox_expired WHERE consumer = ANY ($1::text[]) AND stream = $2
			UNION ALL SELECT int8range($3, $4)) s (span))) r`, names, db.stream, first-latest, first).Scan(&n)
	return n, err
}

// requeueInsert makes a dead letter whose retry is asked for, unless the event has a record by now. Like any dead
// letter it is claimed, and has its number noted.
const requeueInsert = `WITH claimed AS (
		INSERT INTO processed_events (consumer, event_id) VALUES ($1, $2) ON CONFLICT DO NOTHING RETURNING event_id),
	numbered AS (
		INSERT INTO inbox_sequences AS s (consumer, aggregate_id, sequence) SELECT $1, $8, $9 FROM claimed WHERE $8::text <> '' AND $9::bigint > 0
		ON CONFLICT (consumer, aggregate_id) DO UPDATE SET sequence = greatest(s.sequence, excluded.sequence), processed_at = now())
	INSERT INTO inbox_dead (consumer, event_id, stream, stream_sequence, subject, headers, payload, reason, attempts)
	SELECT $1, $2, $3, $4, $5, $6::text::jsonb, $7, 'it was acked, and the database has lost its record', -1 FROM claimed
	ON CONFLICT (consumer, event_id) DO UPDATE SET reason = excluded.reason, attempts = -1`

// discardRolledBack records that events need no effect, and returns how many it has recorded. The producer's database
// shows a rollback only for some time, and the stream keeps the messages for longer.
//
// It claims no id, so a new event that is issued the same one still takes effect.
func (db *Database) discardRolledBack(ctx context.Context, name string, messages []*stream.Message) (uint64, error) {
	if len(messages) == 0 || !db.extended {
		return 0, nil
	}
	ids := make([]string, len(messages))
	for i, m := range messages {
		ids[i] = m.EventID
		if inboxrow.MayCollide(m.EventID) { // under this id the record would hide what becomes of the new event
			ids[i] = db.unnamedID(m)
		}
	}
	_, err := db.conn.Exec(ctx, `INSERT INTO inbox_discarded (consumer, event_id, reason)
		SELECT $1, unnest($2::text[]), 'a failover or a restore rolled back its transaction'
		ON CONFLICT DO NOTHING`, name, ids)
	if err != nil {
		return 0, err
	}
	return uint64(len(ids)), nil
}
