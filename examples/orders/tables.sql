-- The tables of the examples in Python and TypeScript, which run this file at each start.
-- `relay setup` creates the outbox table.

SELECT pg_advisory_xact_lock(hashtext('tables.sql'));  -- IF NOT EXISTS alone can fail when two programs start at once

CREATE TABLE IF NOT EXISTS orders (
	id       uuid   PRIMARY KEY,
	customer text   NOT NULL,
	cents    bigint NOT NULL CHECK (cents > 0),
	state    text   NOT NULL DEFAULT 'placed',
	events   bigint NOT NULL DEFAULT 0 -- number of events of this order so far
);

CREATE TABLE IF NOT EXISTS shipments (
	n        bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
	consumer text   NOT NULL,
	order_id uuid   NOT NULL,
	customer text   NOT NULL DEFAULT '',
	cents    bigint NOT NULL DEFAULT 0
);

-- The rest is the output of `relay outbox ddl --inbox`.

-- The events that each consumer has processed.
CREATE TABLE IF NOT EXISTS processed_events (
  consumer     text        NOT NULL,                -- each consumer has its own effects
  event_id     text        NOT NULL,                -- the message's Nats-Msg-Id
  processed_at timestamptz NOT NULL DEFAULT now(),  -- for retention only
  PRIMARY KEY (consumer, event_id)
);
CREATE INDEX IF NOT EXISTS processed_events_processed_at ON processed_events USING brin (processed_at);

-- The last number that each consumer has processed of each aggregate whose events are numbered.
CREATE TABLE IF NOT EXISTS inbox_sequences (
  consumer     text   NOT NULL,
  aggregate_id text   NOT NULL,
  sequence     bigint NOT NULL,                     -- the highest number that was processed
  previous     bigint NOT NULL DEFAULT 0,           -- sequence before the last change
  processed_at timestamptz NOT NULL DEFAULT now(),  -- for retention only
  PRIMARY KEY (consumer, aggregate_id)
);

-- The events that a consumer has given up.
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
