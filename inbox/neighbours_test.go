package inbox

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/consumer/inboxrow"
)

// Several services can share the inbox's tables, and one service can read several streams. So the tables of a
// consumerWorld have the rows of three other services, and those of its own Name for another stream. They have the ids
// and aggregates that the tests use. A statement that reads them gets a wrong answer, and one that changes them fails
// the test at its end.
//
// In inbox_dead the first neighbour has dead letters, the second one requests for retries, and the third one stale crash
// notes. NAME stands for the world's name, which is also that of its stream and its JetStream consumer.
const neighboursInsert = `
	CREATE TEMPORARY TABLE planted ON COMMIT DROP AS
		SELECT 'neighbour ' || k AS consumer, k, i, 'e' || i AS id, 'a' || i % 4 AS aggregate, now() - interval '1 year' AS long_ago,
			jsonb_build_object('Nats-Msg-Id', ARRAY['e' || i], 'Relay-Aggregate-Id', ARRAY['a' || i % 4]) AS headers
		FROM generate_series(1, 3) k, generate_series(0, 7) i;
	INSERT INTO processed_events SELECT consumer, id, long_ago, sha224('') FROM planted;
	INSERT INTO inbox_sequences SELECT DISTINCT consumer, aggregate, 1000, 999, long_ago FROM planted;
	INSERT INTO inbox_dead SELECT consumer, id, 'NAME', i + 1, 'NAME.x', headers, '',
		CASE k WHEN 3 THEN '` + inboxrow.NoteMark + `' ELSE 'out of stock' END, CASE k WHEN 2 THEN -2 ELSE 2 END FROM planted;
	INSERT INTO inbox_held (consumer, aggregate_id, place, event_id, stream, stream_sequence, subject, headers, payload)
		OVERRIDING SYSTEM VALUE SELECT consumer, 'a' || a, i + 1, id, 'NAME', i + 1 + 8 * a, 'NAME.x', headers, ''
		FROM planted, generate_series(0, 3) a WHERE k = 1;
	INSERT INTO inbox_discarded SELECT consumer, id, 'out of stock' FROM planted WHERE k = 1;
	INSERT INTO inbox_expired SELECT 'neighbour 1', 'NAME', 'NAME', i + 1, i + 1 FROM planted WHERE k = 1
		UNION ALL SELECT 'NAME', 'neighbouring', 'NAME', i + 1, i + 1 FROM planted WHERE k = 1;
	INSERT INTO inbox_consumers VALUES ('NAME', 'neighbour', 'neighbour 1', '{}'), ('NAME', 'neighbour 1 start', 'neighbour 1', '{}'),
		('neighbouring', 'NAME', 'NAME', '{}'), ('neighbouring', 'NAME start', 'NAME', '{}');
	INSERT INTO inbox_horizons VALUES ('neighbour 1', now() + interval '1 day');
	INSERT INTO inbox_replicas SELECT consumer, -1 - n, reads, n, now() + interval '1 day'
		FROM generate_series(0, 4) n, (VALUES ('neighbour 1', 'NAME NAME'), ('NAME', 'neighbouring NAME')) r (consumer, reads);
	INSERT INTO inbox_replicas VALUES ('neighbour 2', -1, 'NAME NAME', 0, now() - interval '1 year')`

// plantedRows returns, for each table, the condition that only the neighbours' rows meet.
func plantedRows() map[string]string {
	const otherName = `starts_with(consumer, 'neighbour ')`
	return map[string]string{
		"processed_events": otherName,
		"inbox_sequences":  otherName,
		"inbox_dead":       otherName,
		"inbox_held":       otherName,
		"inbox_discarded":  otherName,
		"inbox_horizons":   otherName,
		"inbox_expired":    otherName + ` OR stream = 'neighbouring'`,
		"inbox_consumers":  otherName + ` OR stream = 'neighbouring'`,
		"inbox_replicas":   otherName + ` OR starts_with(reads, 'neighbouring ')`,
	}
}

// plantNeighbours adds the neighbours' rows, and checks at the end of the test that nothing has written to them.
func (m *consumerWorld) plantNeighbours() {
	m.t.Helper()
	m.exec(strings.ReplaceAll(neighboursInsert, "NAME", m.name))
	m.hasNeighbours = true
	pool := m.pool // a test may move the world to another database
	before := m.neighboursVersions(pool)
	m.t.Cleanup(func() {
		if !m.hasNeighbours {
			return
		}
		pool.Reset() // a test may have ended its sessions
		for table, after := range m.neighboursVersions(pool) {
			if after != before[table] {
				m.t.Errorf("the neighbours' rows in %s have changed: %s at first, and now %s", table, before[table], after)
			}
		}
	})
}

// neighboursVersions returns, for each table, how many rows the neighbours have, and which transactions wrote them.
func (m *consumerWorld) neighboursVersions(db DB) map[string]string {
	m.t.Helper()
	var queries []string
	for table, planted := range plantedRows() {
		queries = append(queries, fmt.Sprintf(`SELECT '%[1]s', concat(count(*), ' rows by ', array_agg(DISTINCT xmin::text))
			FROM public.%[1]s WHERE %[2]s`, table, planted))
	}
	ctx := context.WithoutCancel(m.t.Context())
	versions := map[string]string{}
	m.must(pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		rows, err := tx.Query(ctx, strings.Join(queries, " UNION ALL "))
		if err != nil {
			return err
		}
		var table, version string
		_, err = pgx.ForEachRow(rows, []any{&table, &version}, func() error {
			versions[table] = version
			return nil
		})
		return err
	}))
	return versions
}

// removeNeighbours is for a test that needs the tables for itself.
func (m *consumerWorld) removeNeighbours() {
	m.t.Helper()
	for table, planted := range plantedRows() {
		m.exec(`DELETE FROM ` + table + ` WHERE ` + planted)
	}
	m.hasNeighbours = false
}

// withoutNeighbours returns a query that does not see the neighbours' rows. It hides each table that the query names
// behind a WITH query of the same name.
func withoutNeighbours(query string) string {
	planted := plantedRows()
	var own []string
	for _, table := range slices.Sorted(maps.Keys(planted)) {
		if strings.Contains(query, "FROM "+table) {
			own = append(own, fmt.Sprintf(`%[1]s AS (SELECT * FROM %[1]s WHERE NOT (%[2]s))`, table, planted[table]))
		}
	}
	if len(own) == 0 {
		return query
	}
	return `WITH ` + strings.Join(own, ", ") + ` ` + query
}
