package outbox

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
)

func TestInsertWithLayouts(t *testing.T) {
	t.Parallel()
	conn, ctx, body := ddlConn(t), t.Context(), []byte("1")
	db := stdlib.OpenDB(*conn.Config())
	defer db.Close()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	_, err := conn.Exec(ctx, `CREATE TYPE kind AS ENUM ('order')`)
	check(err)
	for name, c := range map[string]struct {
		columns string
		writer  Writer
		drafts  []Draft
		want    string
	}{
		"debezium": {
			`id text, aggregatetype kind, aggregateid text, type text NOT NULL, payload jsonb`,
			Writer{Layout: DebeziumLayout()},
			[]Draft{{ID: "a", Topic: "order", AggregateID: "7", Payload: body, Columns: map[string]any{"type": "Placed"}}},
			`(a,order,7,Placed,1)`,
		},
		"Quoted Names": {
			`"Id" bigint DEFAULT 5, "order" text, "Con""tent" text, "Added" timestamp, epoch bigint`,
			Writer{DefaultID: true, PayloadType: "text", Layout: layoutOf(t, Layout{}, []string{"id=Id", "topic=order", `payload=Con"tent`}, nil)},
			[]Draft{{Topic: "t", Payload: body, Columns: map[string]any{"Added": time.Unix(0, 0).UTC(), "epoch": 1700000000000}}},
			`(5,t,1,"1970-01-01 00:00:00",1700000000000)`,
		},
		"no_topic": {
			`id text, tenant int, payload json`,
			Writer{Template: mustTemplate(t, "{schema}.{table}.{tenant}"), Layout: layoutOf(t, Layout{}, []string{"aggregate_id=id"}, nil)},
			[]Draft{{ID: "a", AggregateID: "a", Payload: body, Columns: map[string]any{"tenant": 3}}},
			`(a,3,1)`,
		},
		"constant_subject": {
			`id text, "Type" text, payload json, headers jsonb`,
			Writer{Template: mustTemplate(t, "orders.created"), Layout: layoutOf(t, Layout{}, []string{"topic=Type"}, []string{"Type={Type}"})},
			[]Draft{{ID: "a", Topic: "Shop.Placed, Shop", Payload: body, Columns: map[string]any{"headers": map[string]any{"n": 1}}}},
			`(a,"Shop.Placed, Shop",1,"{""n"": 1}")`,
		},
		"defaults": {
			`id text, topic text, payload jsonb, aggregate_id text NOT NULL DEFAULT 'none'`,
			Writer{},
			[]Draft{
				{ID: "a", Topic: "t", Payload: body, AggregateID: "field", Columns: map[string]any{"aggregate_id": "column"}},
				{ID: "b", Topic: "t", Payload: body},
				{ID: "c", Topic: "t", Payload: body, Columns: map[string]any{"aggregate_id": "column"}},
			},
			`(a,t,1,field)(b,t,1,none)(c,t,1,column)`,
		},
	} {
		table := pgx.Identifier{name}.Sanitize()
		c.writer.Table.Name = name
		_, err := conn.Exec(ctx, "CREATE TABLE "+table+" ("+c.columns+")")
		check(err)
		write := func(tx any) error {
			_, err := c.writer.InsertTx(ctx, tx, c.drafts...)
			return err
		}
		for _, other := range []any{conn, db, nil} {
			if err := write(other); !errors.Is(err, ErrNoTransaction) {
				t.Errorf("%T: %v", other, err)
			}
		}
		check(pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error { return write(tx) }))
		tx, err := db.BeginTx(ctx, nil)
		check(err)
		check(errors.Join(write(tx), tx.Commit()))
		var got string
		check(conn.QueryRow(ctx, "SELECT string_agg(r::text, '' ORDER BY ctid) FROM "+table+" r").Scan(&got))
		if got != c.want+c.want {
			t.Errorf("%s: got %s, want twice %s", name, got, c.want)
		}
	}
}

func TestInsertChecksTheLayout(t *testing.T) {
	t.Parallel()
	w := Writer{Layout: layoutOf(t, Layout{Subject: mustTemplate(t, "o.{tenant}.x")}, []string{"topic=", "aggregate_id=id"}, []string{"By={user}"})}
	for says, d := range map[string]Draft{
		`needs column "tenant"`:   {},
		`"tenant" is NULL`:        {Columns: map[string]any{"tenant": (*string)(nil)}},
		`"tenant" has a dot`:      {Columns: map[string]any{"tenant": new("a.b")}},
		`"By" has a line break`:   {Columns: map[string]any{"tenant": 1, "user": "a\nb"}},
		"reserved":                {Columns: map[string]any{"tenant": 1, "headers": map[string]any{"Nats-Rollup": "all"}}},
		"no column for its topic": {Topic: "t"},
		"cannot hold both":        {ID: "a", AggregateID: "b"},
		"not by Draft.Columns":    {Columns: map[string]any{"id": 1}},
	} {
		_, err := w.insert(t.Context(), []Draft{d}, func([]statement) error { return nil })
		if err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("got %v, want %q", err, says)
		}
	}
}
