// The output of `relay outbox ddl --inbox`. It is a module, because a bundler leaves other files behind.

export const DDL: string = String.raw`
-- In the DO blocks, \x3b stands for a semicolon, at which some migration tools would split them.
-- IF NOT EXISTS alone can fail when two transactions create the same table.
DO E'BEGIN PERFORM pg_advisory_xact_lock(hashtext(''relay inbox ddl''))\x3b END';

-- The events that each consumer has processed.
CREATE TABLE IF NOT EXISTS processed_events (
  consumer     text        NOT NULL,                -- each consumer has its own effects
  event_id     text        NOT NULL,                -- the message's Nats-Msg-Id
  processed_at timestamptz NOT NULL DEFAULT now(),  -- for retention only
  fingerprint  bytea,                               -- tells apart two sources that issue the same id, NULL for a UUID
  PRIMARY KEY (consumer, event_id)
);
DO E'BEGIN IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = ''processed_events''::regclass AND attname = ''fingerprint'') THEN
  ALTER TABLE processed_events ADD COLUMN IF NOT EXISTS fingerprint bytea\x3b END IF\x3b END';
DO E'BEGIN IF to_regclass(quote_ident(current_schema()) || ''.processed_events_processed_at'') IS NULL THEN
  CREATE INDEX IF NOT EXISTS processed_events_processed_at ON processed_events USING brin (processed_at)\x3b END IF\x3b END';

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
DO E'BEGIN IF to_regclass(quote_ident(current_schema()) || ''.inbox_dead_aggregate'') IS NULL THEN
  CREATE INDEX IF NOT EXISTS inbox_dead_aggregate ON inbox_dead (consumer, left(headers #>> ''{Relay-Aggregate-Id,0}'', 200))\x3b END IF\x3b END';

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
DO E'BEGIN IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = ''inbox_consumers''::regclass AND attname = ''history'') THEN
  ALTER TABLE inbox_consumers ADD COLUMN IF NOT EXISTS history jsonb\x3b END IF\x3b END';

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
`;
