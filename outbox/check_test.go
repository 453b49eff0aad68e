package outbox

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
)

// hostile makes texts and headers of pieces that have a meaning for SQL, JSON or NATS.
type hostile struct{ *rand.Rand }

func (h hostile) text() string {
	pieces := []string{
		"a", "b", "order", ".", ".", "..", "*", ">", " ", "\t", "\n", "\r", "\v", "\f", "$", "$JS.", "_INBOX", "é", "\u00a0", "\u2028", "\x01", "\x7f", "'", `\`, `"`, "-",
		"Nats-", "relay-", "nAtS-x", "Natſ-", ":", "%", "{", strings.Repeat("x", 1000),
	}
	var b strings.Builder
	for range h.IntN(4) {
		b.WriteString(pieces[h.IntN(len(pieces))])
	}
	if h.IntN(2) == 0 {
		return "a" + b.String() + "b"
	}
	return b.String()
}

func (h hostile) value(depth int) any {
	switch n := h.IntN(12); {
	case n == 0:
		return h.IntN(5)
	case n == 1:
		return nil
	case n == 2:
		return true
	case n < 5 && depth < 3:
		values := make([]any, h.IntN(3))
		for i := range values {
			values[i] = h.value(depth + 1)
		}
		return values
	case n == 5 && depth < 3:
		return h.headers(depth + 1)
	}
	return h.text()
}

func (h hostile) headers(depth int) map[string]any {
	object := map[string]any{}
	for range h.IntN(3) {
		object[h.text()] = h.value(depth)
	}
	return object
}

func (h hostile) json(t *testing.T) string {
	var v any = h.headers(0)
	if h.IntN(10) == 0 {
		v = h.value(0)
	}
	text, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// orNone is a value, or NULL once in a while.
func (h hostile) orNone(v string) any {
	if h.IntN(15) == 0 {
		return nil
	}
	return v
}

// TestCheckSQL: the constraint accepts every event that the relay can store, and refuses the others as far as SQL can tell.
func TestCheckSQL(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const rows, limit = 2000, 3000
	for name, test := range map[string]struct {
		types    []string // of id, topic, payload, aggregate_id, sequence, headers and "Region"
		template string
	}{
		"ours":        {[]string{"uuid", "text", "jsonb", "text", "bigint", "jsonb", "text"}, DefaultTemplate},
		"texts":       {[]string{"text", "character varying(5000)", "text", "character varying(5000)", "text", "jsonb", "text"}, "x.{topic}.{aggregate_id}"},
		"all subject": {[]string{"text", "text", "json", "text", "integer", "json", "text"}, "{topic}"},
		"quoted":      {[]string{"bigint", "text", "bytea", "uuid", "text", "text", "character varying"}, `it's\.x{Region}-{topic}`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			conn, h := ddlConn(t), hostile{rand.New(rand.NewPCG(7, uint64(len(name))))}
			names := []string{ColumnID, ColumnTopic, ColumnPayload, ColumnAggregateID, ColumnSequence, ColumnHeaders, "Region"}
			types, columns, texts := map[string]string{}, []column{}, []string{}
			var list, casts []string
			for i, n := range names {
				q := pgx.Identifier{n}.Sanitize()
				types[n] = test.types[i]
				typ := uint32(typeText)
				if test.types[i] == "bytea" {
					typ = typeBytea
				}
				columns = append(columns, column{n, typ})
				list = append(list, q+" "+test.types[i])
				casts = append(casts, fmt.Sprintf("$%d::text::%s", i+1, test.types[i]))
				texts = append(texts, fmt.Sprintf("CASE WHEN %s IS NULL THEN NULL ELSE format('%%s', %[1]s) END", q)) // as the server's output functions have it
			}
			exec(t, conn, "CREATE TABLE plain ("+strings.Join(list, ", ")+")", "CREATE TABLE checked (LIKE plain)")
			batch := &pgx.Batch{}
			for range rows {
				values := make([]any, len(names))
				for i, typ := range test.types {
					switch {
					case typ == "uuid":
						values[i] = h.orNone("7b1c9f3e-0000-4000-8000-1234567890ab")
					case strings.HasSuffix(typ, "int") || typ == "integer":
						values[i] = h.orNone("7")
					case names[i] == ColumnHeaders:
						values[i] = h.orNone(h.json(t))
					case typ == "bytea":
						values[i] = h.orNone(`\x` + strings.Repeat("00", h.IntN(limit+limit/10)))
					case names[i] == ColumnPayload:
						values[i] = h.orNone(`["` + strings.Repeat("é", h.IntN(limit+limit/10)/2) + `"]`)
					default:
						values[i] = h.orNone(h.text())
					}
				}
				batch.Queue("INSERT INTO plain VALUES ("+strings.Join(casts, ", ")+")", values...)
			}
			if err := conn.SendBatch(t.Context(), batch).Close(); err != nil {
				t.Fatal(err)
			}

			template := mustTemplate(t, test.template)
			condition := CheckSQL(types, CheckOptions{Layout: Layout{Subject: template}, MessageBytes: limit})
			d := newDecoder(t, test.template, columns)
			found, err := conn.Query(t.Context(), "SELECT ARRAY["+strings.Join(texts, ", ")+"], ("+condition+") IS NOT FALSE FROM plain")
			if err != nil {
				t.Fatalf("%v\n%s", err, condition)
			}
			stored, refused := 0, 0
			for found.Next() {
				var cells []*string
				var accepted bool
				if err := found.Scan(&cells, &accepted); err != nil {
					t.Fatal(err)
				}
				values := make([]any, len(cells))
				for i, cell := range cells {
					if cell != nil {
						values[i] = *cell
					}
				}
				ev := decode(t, d, values...)
				why := ev.Check(Limits{MessageBytes: limit, OriginBytes: 3})
				blind := why != nil && (strings.Contains(why.Error(), "headers and payload have") || types[ColumnHeaders] != "jsonb" && strings.Contains(why.Error(), "header"))
				switch {
				case why == nil && !accepted:
					t.Fatalf("the constraint refuses %q, which can be stored", values)
				case why != nil && accepted && !blind:
					t.Fatalf("the constraint accepts %q: %v", values, why)
				case accepted:
					stored++
				default:
					refused++
				}
			}
			if found.Err() != nil || min(stored, refused) < rows/20 {
				t.Errorf("%d accepted, %d refused: %v", stored, refused, found.Err())
			}
			exec(t, conn, "ALTER TABLE checked ADD CONSTRAINT "+CheckName+" CHECK ("+condition+") NOT VALID",
				"INSERT INTO checked SELECT * FROM plain WHERE ("+condition+") IS NOT FALSE")
			if _, err := conn.Exec(t.Context(), "INSERT INTO checked SELECT * FROM plain"); err == nil || !strings.Contains(err.Error(), CheckName) {
				t.Errorf("all rows at once: %v", err)
			}

			f := NewCheckFunction(Table{Schema: "public", Name: "called"}, types, CheckOptions{Layout: Layout{Subject: template}, MessageBytes: limit})
			exec(t, conn, f.Create, "CREATE TABLE called (LIKE plain, CHECK ("+f.Call+"))",
				`DO $$ DECLARE r plain; BEGIN FOR r IN TABLE plain LOOP
					BEGIN INSERT INTO called SELECT r.*; EXCEPTION WHEN check_violation THEN NULL; END; END LOOP; END $$`)
			var differing int
			err = conn.QueryRow(t.Context(), `SELECT count(*) FROM checked a FULL JOIN called b ON a::text = b::text
				WHERE a.ctid IS NULL OR b.ctid IS NULL`).Scan(&differing)
			if err != nil || differing != 0 {
				t.Errorf("the function and the expression differ in %d rows: %v", differing, err)
			}
		})
	}
}
