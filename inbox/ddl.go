package inbox

import "strings"

// The names of the inbox's tables.
const (
	Table          = "processed_events"
	SequencesTable = "inbox_sequences"
	DeadTable      = "inbox_dead"
	HeldTable      = "inbox_held"
	ExpiredTable   = "inbox_expired"
)

// DDL returns the statements that create the inbox's tables, or add what those of an earlier version lack. [Once] needs
// the first table only, and [Run] the first three, unless it has Hold or Partitions. Each connection finds the tables
// by its search_path.
//
// On current tables the statements lock no table, so every replica can run them at its start. Concurrent calls take
// turns if each is one transaction, as in a single Exec. Adding a column to an older table locks that table, and so
// waits for a running pg_dump.
func DDL() string {
	// CREATE INDEX and ALTER TABLE lock the table before they evaluate IF NOT EXISTS, so the system catalog is queried
	// first.
	return `-- In the DO blocks, \x3b stands for a semicolon, at which some migration tools would split them.
-- IF NOT EXISTS alone can fail when two transactions create the same table.
` + doBlock(`PERFORM pg_advisory_xact_lock(hashtext('relay inbox ddl'));`) + `
-- The events that each consumer has processed.
CREATE TABLE IF NOT EXISTS processed_events (
  consumer     text        NOT NULL,                -- each consumer has its own effects
  event_id     text        NOT NULL,                -- the message's Nats-Msg-Id
  processed_at timestamptz NOT NULL DEFAULT now(),  -- for retention only
  fingerprint  bytea,                               -- tells apart two sources that issue the same id, NULL for a UUID
  PRIMARY KEY (consumer, event_id)
);
` + unlessColumn(Table, "fingerprint", "bytea") +
		unlessIndex("processed_events_processed_at", "processed_events USING brin (processed_at)") + `
-- The last number that each consumer has processed of each aggregate whose events are numbered.
CREATE TABLE IF NOT EXISTS inbox_sequences (
  consumer     text   NOT NULL,
  aggregate_id text   NOT NULL,
  sequence     bigint NOT NULL,                     -- the highest number that was processed
  previous     bigint NOT NULL DEFAULT 0,           -- sequence before the last change
  processed_at timestamptz NOT NULL DEFAULT now(),  -- for retention only
  PRIMARY KEY (consumer, aggregate_id)
);

-- The events that a consumer has set aside.
CREATE TABLE IF NOT EXISTS inbox_dead (
  consumer        text        NOT NULL,
  event_id        text        NOT NULL,             -- stream and sequence for a message without an id
  stream          text        NOT NULL,
  stream_sequence bigint      NOT NULL,
  subject         text        NOT NULL,
  headers         jsonb       NOT NULL,
  payload         bytea       NOT NULL,
  reason          text        NOT NULL,             -- the last error
  attempts        integer     NOT NULL,
  failed_at       timestamptz NOT NULL DEFAULT now(),
  PRIMARY KEY (consumer, event_id)
);
` + unlessIndex("inbox_dead_aggregate", "inbox_dead (consumer, left(headers #>> '{Relay-Aggregate-Id,0}', 200))") + `
-- The events that are acked and wait in the queue of their aggregate, because its first event has failed.
CREATE TABLE IF NOT EXISTS inbox_held (
  consumer        text        NOT NULL,
  aggregate_id    text        NOT NULL,             -- its first 200 characters
  place           bigint      GENERATED ALWAYS AS IDENTITY,
  event_id        text        NOT NULL,
  stream          text        NOT NULL,
  stream_sequence bigint      NOT NULL,
  subject         text        NOT NULL,
  headers         jsonb       NOT NULL,
  payload         bytea       NOT NULL,
  attempts        integer     NOT NULL DEFAULT 0,   -- that failed
  due_at          timestamptz NOT NULL DEFAULT now(),
  loads           integer     NOT NULL DEFAULT 0,   -- by processes that did not put it back
  PRIMARY KEY (consumer, aggregate_id, place),
  UNIQUE (consumer, event_id, stream, stream_sequence)
);

-- The dead letters that an operator has discarded.
CREATE TABLE IF NOT EXISTS inbox_discarded (
  consumer     text        NOT NULL,
  event_id     text        NOT NULL,
  reason       text        NOT NULL,                -- the last error
  discarded_at timestamptz NOT NULL DEFAULT now(),
  PRIMARY KEY (consumer, event_id)
);

-- The messages that left a stream before they were delivered. Delete a row when you have dealt with it.
CREATE TABLE IF NOT EXISTS inbox_expired (
  consumer       text        NOT NULL,
  stream         text        NOT NULL,
  durable        text        NOT NULL,
  first_sequence bigint      NOT NULL,
  last_sequence  bigint      NOT NULL,
  noticed_at     timestamptz NOT NULL DEFAULT now(),
  PRIMARY KEY (consumer, stream, durable, first_sequence)
);

-- The JetStream consumers that each consumer reads.
CREATE TABLE IF NOT EXISTS inbox_consumers (
  stream   text NOT NULL,
  durable  text NOT NULL,
  consumer text NOT NULL,
  history  jsonb,                                   -- earlier names and filters, and when it was last caught up
  PRIMARY KEY (stream, durable)
);
` + unlessColumn("inbox_consumers", "history", "jsonb") + `
-- How far processed_events was pruned. Without a row that is not known.
CREATE TABLE IF NOT EXISTS inbox_horizons (
  consumer      text PRIMARY KEY,
  pruned_before timestamptz                         -- NULL: never pruned
);

-- The live replicas of each consumer, which share its partitions.
CREATE UNLOGGED TABLE IF NOT EXISTS inbox_replicas (
  consumer   text        NOT NULL,
  replica    integer     NOT NULL,
  reads      text        NOT NULL,                  -- the stream and its first JetStream consumer
  partitions integer     NOT NULL,                  -- 0: none
  seen_at    timestamptz NOT NULL DEFAULT now(),
  PRIMARY KEY (consumer, replica)
);
`
}

// doBlock returns a DO statement whose only semicolon is its last character.
func doBlock(body string) string {
	return `DO E'BEGIN ` + strings.NewReplacer(`'`, `''`, `;`, `\x3b`).Replace(body) + " END';\n"
}

func unlessColumn(table, column, sqlType string) string {
	return doBlock(`IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = '` + table + `'::regclass AND attname = '` + column + `') THEN
  ALTER TABLE ` + table + ` ADD COLUMN IF NOT EXISTS ` + column + ` ` + sqlType + `; END IF;`)
}

// unlessIndex looks only in the schema in which the tables are created: a later one in the search_path may have an
// inbox, too.
func unlessIndex(name, on string) string {
	return doBlock(`IF to_regclass(quote_ident(current_schema()) || '.` + name + `') IS NULL THEN
  CREATE INDEX IF NOT EXISTS ` + name + ` ON ` + on + `; END IF;`)
}
