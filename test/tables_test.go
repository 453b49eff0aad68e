package test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// otherTable is an outbox table of another program, made from that program's documentation.
type otherTable struct {
	name    string
	ddl     string
	insert  string   // one event with the text n in its payload
	then    []string // what the program does with its rows afterwards
	flags   string   // that doctor has to propose
	subject string   // of the message, behind the first word
}

func otherTables() []otherTable {
	return []otherTable{
		{
			name: "debezium", flags: "--layout debezium", subject: "order",
			ddl: `CREATE TABLE outboxevent (id uuid NOT NULL PRIMARY KEY, aggregatetype varchar(255) NOT NULL, aggregateid varchar(255) NOT NULL,
				type varchar(255) NOT NULL, payload jsonb)`,
			insert: `INSERT INTO outboxevent VALUES (gen_random_uuid(), 'order', '42', 'OrderCreated', jsonb_build_object('n', $1::int))`,
			then:   []string{`DELETE FROM outboxevent`},
		},
		{
			name: "pg-transactional-outbox", flags: "--column topic=message_type --column headers=metadata", subject: "movie_created",
			ddl: `CREATE TABLE outbox (id uuid PRIMARY KEY, aggregate_type text NOT NULL, aggregate_id text NOT NULL, message_type text NOT NULL,
				segment text, concurrency text NOT NULL DEFAULT 'sequential', payload jsonb NOT NULL, metadata jsonb,
				locked_until timestamptz NOT NULL DEFAULT to_timestamp(0), created_at timestamptz NOT NULL DEFAULT clock_timestamp(),
				processed_at timestamptz, abandoned_at timestamptz, started_attempts smallint NOT NULL DEFAULT 0, finished_attempts smallint NOT NULL DEFAULT 0)`,
			insert: `INSERT INTO outbox (id, aggregate_type, aggregate_id, message_type, payload, metadata)
				VALUES (gen_random_uuid(), 'movie', '7', 'movie_created', jsonb_build_object('n', $1::int), '{"trace": "abc"}')`,
			then: []string{`UPDATE outbox SET started_attempts = 1`, `UPDATE outbox SET processed_at = now()`, `DELETE FROM outbox WHERE processed_at < now()`},
		},
		{
			name: "active_outbox", subject: "ORDER_CREATED",
			flags: "--column id=identifier --column topic=event --column aggregate_id=aggregate_identifier",
			ddl: `CREATE TABLE outboxes (id bigserial PRIMARY KEY, identifier uuid NOT NULL UNIQUE, event varchar NOT NULL, payload jsonb,
				aggregate varchar NOT NULL, aggregate_identifier uuid NOT NULL, created_at timestamp(6) NOT NULL, updated_at timestamp(6) NOT NULL)`,
			insert: `INSERT INTO outboxes (identifier, event, payload, aggregate, aggregate_identifier, created_at, updated_at)
				VALUES (gen_random_uuid(), 'ORDER_CREATED', jsonb_build_object('n', $1::int), 'Order', gen_random_uuid(), now(), now())`,
		},
		{
			name: "MassTransit", subject: "order-created",
			flags: "--column id=MessageId --column topic=MessageType --column payload=Body --column created_at=SentTime",
			ddl: `CREATE TABLE "OutboxMessage" ("SequenceNumber" bigserial PRIMARY KEY, "SentTime" timestamptz NOT NULL, "MessageId" uuid NOT NULL,
				"ContentType" varchar(256) NOT NULL, "MessageType" text NOT NULL, "Body" text NOT NULL)`,
			insert: `INSERT INTO "OutboxMessage" ("SentTime", "MessageId", "ContentType", "MessageType", "Body")
				VALUES (now(), gen_random_uuid(), 'application/json', 'order-created', jsonb_build_object('n', $1::int)::text)`,
			then: []string{`DELETE FROM "OutboxMessage"`},
		},
	}
}

// doctor proposes the flags for the tables of other programs, and its line leads to the first event.
func TestOtherTables(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, o := range otherTables() {
		t.Run(o.name, func(t *testing.T) {
			t.Parallel()
			table := regexp.MustCompile(`CREATE TABLE (\S+)`).FindStringSubmatch(o.ddl)[1]
			w := harness.New(t, harness.Config{DDL: []string{o.ddl}, Table: table, NoSlot: true})
			_, out, _ := w.Do("doctor")
			line := regexp.MustCompile(`relay (setup .*)  # if these`).FindStringSubmatch(out)
			if line == nil || !strings.Contains(line[1], o.flags) {
				t.Fatalf("doctor does not propose %s:\n%s", o.flags, out)
			}
			flags := strings.Fields(o.flags)
			out = w.MustDo(append([]string{"setup"}, flags...)...)
			says(t, "setup", out, "can be an outbox", "stream", "slot", "next: relay run")
			relay := w.Start() // with the stored columns
			w.Exec(o.insert, 1)
			w.WaitCount(1)
			for _, sql := range o.then { // relay sends inserts only
				w.Exec(sql)
			}
			w.Exec(o.insert, 2)
			w.WaitCount(2)
			w.WaitConfirmed()
			stopped(t, relay)
			for i, m := range w.Messages() {
				if m.Subject != w.Subject(o.subject) || !strings.Contains(m.Body, fmt.Sprint(i+1)) || len(m.ID) != 36 {
					t.Errorf("message %d: %+v", i+1, m)
				}
			}
			if len(o.then) == 0 {
				w.MustDo(append([]string{"verify"}, flags...)...)
			}
		})
	}
}
