package environment

import "github.com/relay/relay/test/fixture"

func otherTables() []fixture.OtherTable {
	const (
		plain  = `id uuid NOT NULL, topic text NOT NULL, payload jsonb, created_at timestamptz NOT NULL DEFAULT now()`
		prisma = `(id text PRIMARY KEY, type kind NOT NULL, payload jsonb NOT NULL, "createdAt" timestamp(3) NOT NULL, "updatedAt" timestamp(3))`
		class  = "Shop.Placed, Shop, Version=1.0.0.0"
	)
	return []fixture.OtherTable{
		{
			Name: "Prisma", Costly: true, TableName: `"OutboxEvent"`, Zone: "Europe/Berlin", DDL: prisma,
			Values: `$id, 'ORDER', $body, now() AT TIME ZONE 'utc'`, Warns: "time_without_zone", WantSubject: "outbox.ORDER",
		},
		{
			Name: "CAP", Costly: true, TableName: "published", Zone: "America/New_York", Number: true,
			DDL:    `("Id" bigint PRIMARY KEY, "Name" varchar NOT NULL, "Content" text, "Added" timestamp NOT NULL, "ExpiresAt" timestamp)`,
			Values: `$id, 'order.placed', $body, localtimestamp`, Warns: "time_without_zone", WantSubject: "outbox.order.placed",
		},
		{
			Name: "Eventuate", Costly: true, TableName: "message",
			DDL:         `(id text PRIMARY KEY, destination text NOT NULL, headers text, payload text, creation_time bigint, published smallint)`,
			Values:      `$id, 'com.shop.Order', '{"event-type": "Placed"}', $body, extract(epoch FROM now()) * 1000`,
			WantSubject: "outbox.com.shop.Order", WantHeaders: map[string]string{"event-type": "Placed"},
		},
		{
			Name: "Watermill", Costly: true, TableName: `"watermill_orders.created"`,
			DDL: `(uuid varchar(36) NOT NULL, payload json, metadata json, "offset" serial, transaction_id xid8 DEFAULT pg_current_xact_id(),
				PRIMARY KEY (transaction_id, "offset"))`,
			Values: `$id, $body, 'null'`, WantSubject: "outbox.watermill_orders.created",
		},
		{
			Name: "EntityFramework", TableName: `"OutboxMessages"`,
			DDL:    `("Id" uuid PRIMARY KEY, "Type" text NOT NULL, "Content" jsonb, "OccurredOnUtc" timestamptz, "ProcessedOnUtc" timestamptz)`,
			Values: `$id, '` + class + `', $body, now()`, Then: `UPDATE "OutboxMessages" SET "ProcessedOnUtc" = now()`,
			WantSubject: "outbox.OutboxMessages", WantHeaders: map[string]string{"Type": class},
		},
		{
			Name: "pg-transactional-outbox", Costly: true,
			DDL:         `(id uuid PRIMARY KEY, aggregate_type text, message_type text NOT NULL, payload jsonb, metadata jsonb, created_at timestamptz)`,
			Values:      `$id, 'movie', 'created', $body, '{"options": {"key": "a.b"}, "attempt": 1, "retry": true, "user": null}', now()`,
			WantSubject: "outbox.created", WantHeaders: map[string]string{"options": `{"key":"a.b"}`, "attempt": "1", "retry": "true"},
		},
		{
			Name: "Axon", Costly: true, TableName: "domain_event_entry", Refused: "large objects", WantSubject: "outbox.com.shop.Placed",
			DDL: `(event_identifier varchar NOT NULL UNIQUE, payload_type varchar NOT NULL, payload oid, time_stamp varchar,
				type varchar DEFAULT 'Order', meta_data oid, global_index bigserial PRIMARY KEY)`,
			Values: `$id, 'com.shop.Placed', lo_from_bytea(0, $body), to_json(now()) #>> '{}'`,
			After:  `$id, 'com.shop.Placed', $body, to_json(now()) #>> '{}'`,
		},
		{
			Name: "default partition", Costly: true, Values: `$id, 'a', $body`, Warns: "rows_move", WantSubject: "outbox.a", Pinned: 1,
			DDL: `(` + plain + `) PARTITION BY RANGE (created_at); CREATE TABLE rest PARTITION OF outbox DEFAULT;
				CREATE TABLE old PARTITION OF outbox FOR VALUES FROM ('2001-01-01') TO ('2001-02-01')`,
			Then: `BEGIN; CREATE TABLE moved (LIKE outbox INCLUDING ALL);
				WITH old AS (DELETE FROM rest RETURNING *) INSERT INTO moved SELECT * FROM old;
				ALTER TABLE outbox ATTACH PARTITION moved FOR VALUES FROM ('2002-01-01') TO (now()); COMMIT`,
		},
		{
			Name: "partitioned by state", Values: `$id, 'a', $body`, WantSubject: "outbox.a",
			DDL: `(` + plain + `, published_at timestamptz) PARTITION BY LIST (published_at);
				CREATE TABLE unsent PARTITION OF outbox FOR VALUES IN (NULL); CREATE TABLE sent PARTITION OF outbox DEFAULT`,
			Then: `UPDATE outbox SET published_at = now(); TRUNCATE sent`,
		},
		{
			Name: "inheritance", Costly: true, Values: `$id, 'a', $body`, WantSubject: "outbox.a", Kept: true,
			DDL: `(` + plain + `); CREATE TABLE chunk () INHERITS (outbox);
				CREATE RULE route AS ON INSERT TO outbox DO INSTEAD INSERT INTO chunk VALUES (NEW.*)`,
		},
		{
			Name: "row level security", Values: `$id, 'a', $body`, Warns: "row_security", WantSubject: "outbox.a",
			DDL: `(` + plain + `, tenant text); ALTER TABLE outbox ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
				CREATE POLICY own ON outbox USING (tenant = current_setting('app.tenant', true)) WITH CHECK (true)`,
		},
		{Name: "rewritten", Costly: true, DDL: `(` + plain + `)`, Values: `$id, 'a', $body`, Then: `VACUUM FULL outbox`, WantSubject: "outbox.a"},
		{
			Name: "Spring Modulith", Costly: true, TableName: "event_publication", WantSubject: "outbox.com.shop.Order$Done",
			DDL: `(id uuid PRIMARY KEY, listener_id text, event_type text NOT NULL, serialized_event text, publication_date timestamptz,
				completion_date timestamptz)`,
			Values: `$id, 'on(Done)', 'com.shop.Order$Done', $body, now()`, Then: `UPDATE event_publication SET completion_date = now()`,
		},
		{
			Name: "Debezium", TableName: "outboxevent", WantSubject: "outbox.event.ORDER", Then: `DELETE FROM outboxevent`,
			DDL:    `(id uuid PRIMARY KEY, aggregatetype kind NOT NULL, aggregateid uuid, type varchar, payload jsonb, created_at timestamptz)`,
			Values: `$id, 'ORDER', gen_random_uuid(), 'Placed', $body, NULL`, Warns: "time_missing", Kept: true,
		},
	}
}
