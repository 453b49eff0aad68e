package retention

import (
	"fmt"
	"time"

	"github.com/relay/relay/test/fixture"
)

const partitionedOutbox = `CREATE TABLE outbox (id uuid, topic text NOT NULL, payload jsonb NOT NULL,
	created_at timestamptz NOT NULL DEFAULT now(), PRIMARY KEY (id, created_at)) PARTITION BY RANGE (created_at);` + fixture.IndexOnTime

// The ids of rows whose created_at is at.
const (
	randomID  = `gen_random_uuid()`
	orderedID = `(lpad(to_hex((date_part('epoch', at) * 1000)::bigint), 12, '0') || '7' || substr(gen_random_uuid()::text, 16))::uuid`
)

// fillDaySQL spreads small rows evenly over a day, and inserts those from first to last.
func fillDaySQL(day time.Time, id string, first, last, of int) string {
	return fmt.Sprintf(`INSERT INTO outbox (id, topic, payload, created_at) SELECT %s, 'a', to_jsonb(i), at
		FROM generate_series(%d, %d) i, LATERAL (SELECT '%s'::timestamptz + interval '24 h' * (i - 1) / %d) AS t (at)`,
		id, first, last, day.UTC().Format("2006-01-02 +00"), of)
}

// beforeDay returns the flag by which prune takes the partitions before a day.
func beforeDay(day time.Time) string {
	return fmt.Sprintf("--older-than=%dh", int(time.Since(day.Truncate(24*time.Hour)).Hours())-1)
}
