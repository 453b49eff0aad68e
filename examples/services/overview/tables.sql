-- Each stream has a table of its own, so it does not matter which stream's event comes first.
-- The column copied has the number of the last event that a copy from the producer includes, or 0 without a copy.
CREATE TABLE ordered (order_id bigint PRIMARY KEY, cents bigint NOT NULL, copied bigint NOT NULL DEFAULT 0);
CREATE TABLE paid    (order_id bigint PRIMARY KEY, cents bigint NOT NULL, copied bigint NOT NULL DEFAULT 0);

CREATE VIEW overview AS
SELECT order_id, coalesce(ordered.cents, 0) AS ordered, coalesce(paid.cents, 0) AS paid
FROM ordered FULL JOIN paid USING (order_id);
