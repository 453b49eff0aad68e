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
