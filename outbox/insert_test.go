package outbox

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/relay/relay/internal/sandbox"
)

// insertBoth runs a writer with pgx and with database/sql, each in a database of its own, and returns the rows.
func insertBoth(t *testing.T, w Writer, ddl string, drafts []Draft, check func(t *testing.T, ids []string, conn *pgx.Conn, err error)) {
	t.Helper()
	for _, name := range []string{"pgx", "sql"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			url := sandbox.Database(t)
			conn, err := pgx.Connect(t.Context(), url)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { conn.Close(context.WithoutCancel(t.Context())) })
			if _, err := conn.Exec(t.Context(), ddl); err != nil {
				t.Fatal(err)
			}
			var ids []string
			if name == "pgx" {
				var tx pgx.Tx
				if tx, err = conn.Begin(t.Context()); err != nil {
					t.Fatal(err)
				}
				if ids, err = w.Insert(t.Context(), tx, drafts...); err == nil {
					err = tx.Commit(t.Context())
				} else if rollback := tx.Rollback(t.Context()); rollback != nil {
					t.Error(rollback)
				}
			} else {
				db, open := sql.Open("pgx", url)
				if open != nil {
					t.Fatal(open)
				}
				defer db.Close()
				tx, begin := db.BeginTx(t.Context(), nil)
				if begin != nil {
					t.Fatal(begin)
				}
				if ids, err = w.InsertSQL(t.Context(), tx, drafts...); err == nil {
					err = tx.Commit()
				} else if rollback := tx.Rollback(); rollback != nil {
					t.Error(rollback)
				}
			}
			check(t, ids, conn, err)
		})
	}
}

func mustDDL(t *testing.T, o DDLOptions) string {
	t.Helper()
	ddl, err := DDL(Table{Schema: "public", Name: "outbox"}, o)
	if err != nil {
		t.Fatal(err)
	}
	return ddl
}

func TestInsertFillsAllColumns(t *testing.T) {
	t.Parallel()
	w := Writer{Inject: func(_ context.Context, c Carrier) { c.Set("traceparent", "00-1-2-01") }}
	drafts := []Draft{
		{Topic: "order.created", Payload: []byte(`{"a":1}`)},
		{
			ID: "00000000-0000-4000-8000-000000000001", Topic: "order.paid", Payload: []byte(`[]`), AggregateID: "42", Sequence: 7,
			Headers: Carrier{"tenant": "x", "traceparent": "mine"},
		},
	}
	insertBoth(t, w, mustDDL(t, DDLOptions{}), drafts, func(t *testing.T, ids []string, conn *pgx.Conn, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		rows, err := conn.Query(t.Context(), `SELECT concat_ws('|', topic, payload, aggregate_id, sequence, headers), id::text FROM outbox ORDER BY ctid`)
		if err != nil {
			t.Fatal(err)
		}
		var got, gotIDs []string
		for rows.Next() {
			var text, id string
			if err := rows.Scan(&text, &id); err != nil {
				t.Fatal(err)
			}
			got, gotIDs = append(got, text), append(gotIDs, id)
		}
		want := []string{
			`order.created|{"a": 1}|{"traceparent": "00-1-2-01"}`,
			`order.paid|[]|42|7|{"tenant": "x", "traceparent": "mine"}`,
		}
		if !slices.Equal(got, want) || !slices.Equal(gotIDs, ids) || ids[0][14] != '7' || ids[1] != drafts[1].ID {
			t.Errorf("rows %q, ids %v; want %q, %v", got, gotIDs, want, ids)
		}
	})
}

// A table need not have the optional columns, and a payload need not be JSON.
func TestInsertIntoOtherTables(t *testing.T) {
	t.Parallel()
	raw := []byte{0, 0xff, '\n', '\\'}
	for _, payload := range []string{"text", "bytea", "json"} {
		t.Run(payload, func(t *testing.T) {
			t.Parallel()
			body := raw
			if payload != "bytea" {
				body = []byte(`{"b":1,  "a":1e400}`)
			}
			ddl := `CREATE TABLE outbox (id text PRIMARY KEY, topic text, payload ` + payload + `, status text DEFAULT 'pending')`
			insertBoth(t, Writer{PayloadType: payload}, ddl, []Draft{{ID: "a", Topic: "t", Payload: body}},
				func(t *testing.T, _ []string, conn *pgx.Conn, err error) {
					t.Helper()
					if err != nil {
						t.Fatal(err)
					}
					var got []byte
					sql := `SELECT payload::text::bytea FROM outbox WHERE status = 'pending'`
					if payload == "bytea" {
						sql = `SELECT payload FROM outbox`
					}
					if err := conn.QueryRow(t.Context(), sql).Scan(&got); err != nil || !bytes.Equal(got, body) {
						t.Errorf("payload %q, %v", got, err)
					}
				})
		})
	}
}

// The application cannot commit an event that the relay could never store.
func TestInsertRefusesPoison(t *testing.T) {
	t.Parallel()
	ok := Draft{Topic: "t", Payload: []byte(`{}`)}
	for _, test := range []struct {
		spoil func(*Draft)
		says  string
	}{
		{func(d *Draft) { d.Topic = "" }, "topic"},
		{func(d *Draft) { d.Topic = "a b" }, "subject"},
		{func(d *Draft) { d.Topic = "a.>" }, "subject"},
		{func(d *Draft) { d.ID = " x" }, "its id begins or ends with a blank"},
		{func(d *Draft) { d.AggregateID = "a\nb" }, "aggregate id has a line break"},
		{func(d *Draft) { d.Headers = Carrier{"Nats-Rollup": "all"} }, "reserved"},
		{func(d *Draft) { d.Headers = Carrier{"a": "b\r\nc: d"} }, "line break"},
		{func(d *Draft) { d.Headers = Carrier{"a": "\xff"} }, "not UTF-8"},
		{func(d *Draft) { d.Payload = []byte(`"` + strings.Repeat("x", DefaultMessageBytes) + `"`) }, "over the limit"},
	} {
		bad := ok
		test.spoil(&bad)
		w := &Writer{}
		_, err := w.insert(t.Context(), []Draft{ok, bad}, func([]statement) error {
			t.Errorf("%+v was sent", bad)
			return nil
		})
		if _, poison := errors.AsType[*PoisonError](err); !poison || !strings.Contains(err.Error(), test.says) || !strings.Contains(err.Error(), "event 2 of 2") {
			t.Errorf("%.60s: %v, want %q", fmt.Sprintf("%+v", bad), err, test.says)
		}
	}
}

// PostgreSQL refuses a payload that is not JSON, and the error names the event.
func TestInsertRefusesWhatIsNotJSON(t *testing.T) {
	t.Parallel()
	for _, payload := range []string{"", `{"a":`} {
		drafts := []Draft{{Topic: "t", Payload: []byte(`{}`)}, {Topic: "t", Payload: []byte(payload)}}
		insertBoth(t, Writer{}, mustDDL(t, DDLOptions{}), drafts, func(t *testing.T, _ []string, _ *pgx.Conn, err error) {
			t.Helper()
			if _, refused := errors.AsType[*pgconn.PgError](err); !refused || !strings.Contains(err.Error(), "event 2 of 2") || !strings.Contains(err.Error(), "not JSON") {
				t.Error(err)
			}
		})
	}
}

// The writer checks the size on the wire: PostgreSQL adds blanks to jsonb, and writes all digits of its numbers.
func TestInsertKnowsTheSizeOfJSONB(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	conn, err := pgx.Connect(t.Context(), sandbox.Database(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close(context.WithoutCancel(t.Context())) })
	for _, payload := range []string{
		`[` + strings.Repeat(`1,`, 5000) + `1]`,
		`{"a":{"b":[true,false,null]},"c":"` + strings.Repeat(`e,:\"5e9`, 100) + `"}`,
		`[1e5000,2E+400,-3.25e-600,1.5e0]`,
	} {
		var stored int
		if err := conn.QueryRow(t.Context(), `SELECT length($1::jsonb::text)`, payload).Scan(&stored); err != nil {
			t.Fatal(err)
		}
		limit := len(payload)
		for ; ; limit++ {
			w := &Writer{MaxBytes: limit}
			if _, err := w.insert(t.Context(), []Draft{{Topic: "t", Payload: []byte(payload)}}, func([]statement) error { return nil }); err == nil {
				break
			}
		}
		if limit < stored || limit > stored+600 {
			t.Errorf("%d bytes suffice for %d: %.40s", limit, stored, payload)
		}
	}
}

func TestInsertSettings(t *testing.T) {
	t.Parallel()
	for _, w := range []Writer{{PayloadType: "xml"}, {Template: mustTemplate(t, "x.{region}")}} {
		if _, err := w.insert(t.Context(), []Draft{{Topic: "t"}}, nil); !errors.Is(err, ErrPayloadType) && !errors.Is(err, ErrTemplate) {
			t.Errorf("%+v: %v", w, err)
		}
	}
}

// Many events take several statements, and keep their order.
func TestInsertMany(t *testing.T) {
	t.Parallel()
	drafts := make([]Draft, 2*statementEvents+1)
	for i := range drafts {
		drafts[i] = Draft{Topic: "t", Payload: []byte("1"), AggregateID: "a", Sequence: int64(i + 1)}
	}
	insertBoth(t, Writer{}, mustDDL(t, DDLOptions{}), drafts, func(t *testing.T, ids []string, conn *pgx.Conn, err error) {
		t.Helper()
		var n, ordered int
		if err == nil {
			err = conn.QueryRow(t.Context(), `SELECT count(*), count(*) FILTER (WHERE sequence = place) FROM (SELECT sequence, row_number() OVER (ORDER BY ctid) place FROM outbox) x`).Scan(&n, &ordered)
		}
		if err != nil || n != len(drafts) || ordered != n || !slices.IsSorted(ids) {
			t.Errorf("%d rows, %d in order, %v", n, ordered, err)
		}
	})
}
