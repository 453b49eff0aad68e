package test

// otherTable has the shape of another program's outbox. The programs themselves are not run.
type otherTable struct {
	name, table string
	ddl         string // what follows CREATE TABLE and the name
	values      string // of one event; $id and $body stand for literals
	then        string // what the program does with delivered rows
	zone        string // of the database

	warns   string // a code that both doctor and setup report
	refused string // why setup fails until doctor's statement is run
	after   string // the values from then on
	subject string
	headers map[string]string
	number  bool // the id is one
	kept    bool // retention leaves the rows
	pinned  int  // delivered rows that stay, in a partition with the row from before the slot
}

func otherTables() []otherTable {
	const (
		plain  = `id uuid NOT NULL, topic text NOT NULL, payload jsonb, created_at timestamptz NOT NULL DEFAULT now()`
		prisma = `(id text PRIMARY KEY, type kind NOT NULL, payload jsonb NOT NULL, "createdAt" timestamp(3) NOT NULL, "updatedAt" timestamp(3))`
		class  = "Shop.Placed, Shop, Version=1.0.0.0"
	)
	return []otherTable{
		{
			name: "Prisma", table: `"OutboxEvent"`, zone: "Europe/Berlin", ddl: prisma,
			values: `$id, 'ORDER', $body, now() AT TIME ZONE 'utc'`, warns: "time_without_zone", subject: "outbox.ORDER",
		},
		{
			name: "CAP", table: "published", zone: "America/New_York", number: true,
			ddl:    `("Id" bigint PRIMARY KEY, "Name" varchar NOT NULL, "Content" text, "Added" timestamp NOT NULL, "ExpiresAt" timestamp)`,
			values: `$id, 'order.placed', $body, localtimestamp`, warns: "time_without_zone", subject: "outbox.order.placed",
		},
		{
			name: "Eventuate", table: "message",
			ddl:     `(id text PRIMARY KEY, destination text NOT NULL, headers text, payload text, creation_time bigint, published smallint)`,
			values:  `$id, 'com.shop.Order', '{"event-type": "Placed"}', $body, extract(epoch FROM now()) * 1000`,
			subject: "outbox.com.shop.Order", headers: map[string]string{"event-type": "Placed"},
		},
		{
			name: "Watermill", table: `"watermill_orders.created"`,
			ddl: `(uuid varchar(36) NOT NULL, payload json, metadata json, "offset" serial, transaction_id xid8 DEFAULT pg_current_xact_id(),
				PRIMARY KEY (transaction_id, "offset"))`,
			values: `$id, $body, 'null'`, subject: "outbox.watermill_orders.created",
		},
		{
			name: "EntityFramework", table: `"OutboxMessages"`,
			ddl:    `("Id" uuid PRIMARY KEY, "Type" text NOT NULL, "Content" jsonb, "OccurredOnUtc" timestamptz, "ProcessedOnUtc" timestamptz)`,
			values: `$id, '` + class + `', $body, now()`, then: `UPDATE "OutboxMessages" SET "ProcessedOnUtc" = now()`,
			subject: "outbox.OutboxMessages", headers: map[string]string{"Type": class},
		},
		{
			name:    "pg-transactional-outbox",
			ddl:     `(id uuid PRIMARY KEY, aggregate_type text, message_type text NOT NULL, payload jsonb, metadata jsonb, created_at timestamptz)`,
			values:  `$id, 'movie', 'created', $body, '{"options": {"key": "a.b"}, "attempt": 1, "retry": true, "user": null}', now()`,
			subject: "outbox.created", headers: map[string]string{"options": `{"key":"a.b"}`, "attempt": "1", "retry": "true"},
		},
		{
			name: "Axon", table: "domain_event_entry", refused: "large objects", subject: "outbox.com.shop.Placed",
			ddl: `(event_identifier varchar NOT NULL UNIQUE, payload_type varchar NOT NULL, payload oid, time_stamp varchar,
				type varchar DEFAULT 'Order', meta_data oid, global_index bigserial PRIMARY KEY)`,
			values: `$id, 'com.shop.Placed', lo_from_bytea(0, $body), to_json(now()) #>> '{}'`,
			after:  `$id, 'com.shop.Placed', $body, to_json(now()) #>> '{}'`,
		},
		{
			name: "default partition", values: `$id, 'a', $body`, warns: "rows_move", subject: "outbox.a", pinned: 1,
			ddl: `(` + plain + `) PARTITION BY RANGE (created_at); CREATE TABLE rest PARTITION OF outbox DEFAULT;
				CREATE TABLE old PARTITION OF outbox FOR VALUES FROM ('2001-01-01') TO ('2001-02-01')`,
			then: `BEGIN; CREATE TABLE moved (LIKE outbox INCLUDING ALL);
				WITH old AS (DELETE FROM rest RETURNING *) INSERT INTO moved SELECT * FROM old;
				ALTER TABLE outbox ATTACH PARTITION moved FOR VALUES FROM ('2002-01-01') TO (now()); COMMIT`,
		},
		{
			name: "partitioned by state", values: `$id, 'a', $body`, subject: "outbox.a",
			ddl: `(` + plain + `, published_at timestamptz) PARTITION BY LIST (published_at);
				CREATE TABLE unsent PARTITION OF outbox FOR VALUES IN (NULL); CREATE TABLE sent PARTITION OF outbox DEFAULT`,
			then: `UPDATE outbox SET published_at = now(); TRUNCATE sent`,
		},
		{
			name: "inheritance", values: `$id, 'a', $body`, subject: "outbox.a", kept: true,
			ddl: `(` + plain + `); CREATE TABLE chunk () INHERITS (outbox);
				CREATE RULE route AS ON INSERT TO outbox DO INSTEAD INSERT INTO chunk VALUES (NEW.*)`,
		},
		{
			name: "row level security", values: `$id, 'a', $body`, warns: "row_security", subject: "outbox.a",
			ddl: `(` + plain + `, tenant text); ALTER TABLE outbox ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
				CREATE POLICY own ON outbox USING (tenant = current_setting('app.tenant', true)) WITH CHECK (true)`,
		},
		{name: "rewritten", ddl: `(` + plain + `)`, values: `$id, 'a', $body`, then: `VACUUM FULL outbox`, subject: "outbox.a"},
		{
			name: "Spring Modulith", table: "event_publication", subject: "outbox.com.shop.Order$Done",
			ddl: `(id uuid PRIMARY KEY, listener_id text, event_type text NOT NULL, serialized_event text, publication_date timestamptz,
				completion_date timestamptz)`,
			values: `$id, 'on(Done)', 'com.shop.Order$Done', $body, now()`, then: `UPDATE event_publication SET completion_date = now()`,
		},
		{
			name: "Debezium", table: "outboxevent", subject: "outbox.event.ORDER", then: `DELETE FROM outboxevent`,
			ddl:    `(id uuid PRIMARY KEY, aggregatetype kind NOT NULL, aggregateid uuid, type varchar, payload jsonb, created_at timestamptz)`,
			values: `$id, 'ORDER', gen_random_uuid(), 'Placed', $body, NULL`, warns: "time_missing", kept: true,
		},
	}
}
