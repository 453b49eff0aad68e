package outbox

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"
	_ "github.com/lib/pq"

	"github.com/relay/relay/internal/sandbox"
)

// client is a way in which an application reaches PostgreSQL.
type client struct {
	driver   string // of database/sql; "": pgx without database/sql
	settings string // of the URL
	pooled   bool
}

// transact runs write in a transaction, and commits unless it fails.
type transact func(write func(tx any) error) error

func (c client) connect(t *testing.T, databaseURL string) transact {
	t.Helper()
	if c.pooled {
		databaseURL = sandbox.Pooled(t, databaseURL, "ignore_startup_parameters = extra_float_digits") // lib/pq sends it
	}
	databaseURL += c.settings
	if c.driver == "" {
		conn, err := pgx.Connect(t.Context(), databaseURL)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close(context.WithoutCancel(t.Context())) })
		return func(write func(any) error) error {
			return pgx.BeginFunc(t.Context(), conn, func(tx pgx.Tx) error { return write(tx) })
		}
	}
	db, err := sql.Open(c.driver, databaseURL)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return func(write func(any) error) error {
		tx, err := db.BeginTx(t.Context(), nil)
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback() }()
		if err := write(tx); err != nil {
			return err
		}
		return tx.Commit()
	}
}

// payloadColumn is a type of the payload column.
type payloadColumn struct{ declared, base string }

func (c payloadColumn) table() Table { return Table{Schema: "public", Name: "outbox_" + c.declared} }

// accepts reports whether a column of this type can hold a payload.
func (c payloadColumn) accepts(payload []byte) bool {
	text := utf8.Valid(payload) && bytes.IndexByte(payload, 0) < 0
	switch c.base {
	case "bytea":
		return true
	case "text":
		return text
	}
	return text && json.Valid(payload)
}

// stores reports whether the rows with these ids have the payloads.
func (c payloadColumn) stores(t *testing.T, conn *pgx.Conn, ids []string, payloads [][]byte) bool {
	t.Helper()
	same := map[string]string{"bytea": "payload = given", "jsonb": "payload = convert_from(given, 'UTF8')::jsonb"}[c.base]
	if same == "" {
		same = "convert_to(payload::text, 'UTF8') = given"
	}
	var right int
	query := "SELECT count(*) FILTER (WHERE " + same + ") FROM unnest($1::text[], $2::bytea[]) e (id, given) JOIN " + c.table().SQL() + " USING (id)"
	if err := conn.QueryRow(t.Context(), query, ids, payloads).Scan(&right); err != nil {
		t.Fatal(err)
	}
	return right == len(payloads)
}

// insertOnly returns the URL of a new role that may only insert into the tables of conn's database.
func insertOnly(t *testing.T, conn *pgx.Conn) string {
	t.Helper()
	role := sandbox.Name(t)
	exec(t, conn, "CREATE ROLE "+role+" LOGIN PASSWORD 'secret'", "GRANT INSERT ON ALL TABLES IN SCHEMA public TO "+role)
	address, err := url.Parse(conn.Config().ConnString())
	if err != nil {
		t.Fatal(err)
	}
	address.User = url.UserPassword(role, "secret")
	address.RawQuery = "sslmode=disable"
	return address.String()
}

// createTables creates a table for each column. The domain note refuses the guard's probe.
func createTables(t *testing.T, conn *pgx.Conn, columns []payloadColumn) {
	t.Helper()
	exec(t, conn, `CREATE DOMAIN blob AS bytea NOT NULL`, `CREATE DOMAIN note AS text CHECK (VALUE <> '"\\"')`, `CREATE DOMAIN document AS jsonb NOT NULL`)
	for _, c := range columns {
		exec(t, conn, fmt.Sprintf("CREATE TABLE %s (id text PRIMARY KEY, topic text, payload %s NOT NULL)", c.table().SQL(), c.declared))
	}
}

// plainInsertWorks reports whether an INSERT without a guard stores a payload unchanged.
func plainInsertWorks(t *testing.T, conn *pgx.Conn, inTx transact, c payloadColumn, payloadType string, payload []byte) bool {
	t.Helper()
	id := sandbox.Name(t)
	var argument any = string(payload)
	if payloadType == "bytea" {
		argument = payload
	}
	insert := "INSERT INTO " + c.table().SQL() + " (id, payload) VALUES ($1, $2)"
	err := inTx(func(tx any) (err error) {
		switch tx := tx.(type) {
		case pgx.Tx:
			_, err = tx.Exec(t.Context(), insert, id, argument)
		case *sql.Tx:
			_, err = tx.ExecContext(t.Context(), insert, id, argument)
		}
		return err
	})
	return err == nil && c.accepts(payload) && c.stores(t, conn, []string{id}, [][]byte{append([]byte{}, payload...)})
}

// With any column, driver and PayloadType, a writer stores the given bytes or names PayloadType. It refuses nothing
// that fits a column of its PayloadType, and nothing that a plain INSERT stores unchanged.
func TestInsertStoresTheBytesOrNamesPayloadType(t *testing.T) {
	t.Parallel()
	columns := []payloadColumn{
		{"jsonb", "jsonb"}, {"json", "json"}, {"text", "text"}, {"varchar", "text"}, {"bytea", "bytea"},
		{"blob", "bytea"}, {"note", "text"}, {"document", "jsonb"},
	}
	payloads := [][]byte{
		nil, {}, []byte(` {"name": "Müller"} `), []byte(`{"dir":"C:\\tmp"}`), []byte(`{"q":"say \"hi\""}`),
		[]byte(`\x4142`), []byte(`\x`), []byte(`it's \101 $1`), {8, 0xff, 0, '\\', '\\'},
	}
	for name, c := range map[string]client{
		"pgx":                       {},
		"pgx cache_describe":        {settings: "&default_query_exec_mode=cache_describe"},
		"pgx describe_exec":         {settings: "&default_query_exec_mode=describe_exec"},
		"pgx exec":                  {settings: "&default_query_exec_mode=exec"},
		"pgx simple_protocol":       {settings: "&default_query_exec_mode=simple_protocol"},
		"pgx pooled":                {settings: "&default_query_exec_mode=exec", pooled: true},
		"stdlib":                    {driver: "pgx"},
		"stdlib simple_protocol":    {driver: "pgx", settings: "&default_query_exec_mode=simple_protocol"},
		"pq":                        {driver: "postgres"},
		"pq with binary parameters": {driver: "postgres", settings: "&binary_parameters=yes"},
		"pq pooled":                 {driver: "postgres", pooled: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sandbox.LongExcept(t, "pgx", "pgx_pooled", "pq")
			conn := ddlConn(t)
			createTables(t, conn, columns)
			inTx := c.connect(t, insertOnly(t, conn))
			for _, column := range columns {
				for _, payloadType := range []string{"jsonb", "text", "bytea"} {
					for _, payload := range payloads {
						checkInsert(t, conn, inTx, column, payloadType, payload)
					}
				}
			}
		})
	}
}

func checkInsert(t *testing.T, conn *pgx.Conn, inTx transact, c payloadColumn, payloadType string, payload []byte) {
	t.Helper()
	w := Writer{Table: c.table(), PayloadType: payloadType}
	// One event makes a statement of another form than several, in which the payload does not come first.
	for _, before := range [][]Draft{nil, {{Topic: "t", Payload: []byte("1")}}} {
		drafts := append(before, Draft{Topic: "t", Payload: payload})
		var given [][]byte
		for _, d := range drafts {
			given = append(given, append([]byte{}, d.Payload...))
		}
		var ids []string
		err := inTx(func(tx any) (err error) {
			ids, err = w.InsertTx(t.Context(), tx, drafts...)
			return err
		})
		what := fmt.Sprintf("%q as event %d, with PayloadType %s in a column of type %s", payload, len(drafts), payloadType, c.declared)
		switch {
		case err == nil && !c.stores(t, conn, ids, given):
			t.Errorf("%s: other bytes were stored", what)
		case err == nil:
		case payloadType == c.base && c.accepts(payload), plainInsertWorks(t, conn, inTx, c, payloadType, payload):
			t.Errorf("%s: refused: %v", what, err)
		case !strings.Contains(err.Error(), "PayloadType"):
			t.Errorf("%s: the error does not name PayloadType: %v", what, err)
		}
	}
}

func TestGuardExplainsItsRefusal(t *testing.T) {
	t.Parallel()
	drafts := []Draft{{Topic: "t", Payload: []byte(`{"dir":"C:\\tmp"}`)}}
	insertBoth(t, Writer{}, mustDDL(t, DDLOptions{PayloadType: "bytea"}), drafts, func(t *testing.T, _ []string, _ *pgx.Conn, err error) {
		t.Helper()
		if want := `Writer.PayloadType is "jsonb", but column "payload" has another type`; err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	})
}

// The guard names the table as a type, which must work for whatever a writer can insert into.
func TestGuardFitsOtherTables(t *testing.T) {
	t.Parallel()
	const columns = `(id text DEFAULT 'own', topic text, "Con""tent" json)`
	layout := layoutOf(t, Layout{}, []string{`payload=Con"tent`}, nil)
	payload := `"a\\b"`
	for table, ddl := range map[Table]string{
		{Schema: "public", Name: "order"}: `CREATE TABLE "order" ` + columns,
		{Schema: "user", Name: "A b"}:     `CREATE SCHEMA "user"; CREATE TABLE "user"."A b" ` + columns,
		{Name: "view"}:                    `CREATE TABLE below ` + columns + `; CREATE VIEW "view" AS TABLE below`,
		{Name: "parent"}:                  `CREATE TABLE parent ` + columns + ` PARTITION BY LIST (id); CREATE TABLE child PARTITION OF parent DEFAULT`,
	} {
		w := Writer{Table: table, PayloadType: "json", Layout: layout, DefaultID: true}
		conn := ddlConn(t)
		exec(t, conn, ddl)
		var stored string
		err := pgx.BeginFunc(t.Context(), conn, func(tx pgx.Tx) error {
			if _, err := w.Insert(t.Context(), tx, Draft{Topic: "t", Payload: []byte(payload)}); err != nil {
				return err
			}
			return tx.QueryRow(t.Context(), `SELECT "Con""tent"::text FROM `+w.tableSQL()).Scan(&stored)
		})
		if err != nil || stored != payload {
			t.Errorf("%s: stored %q, %v", table.Name, stored, err)
		}
	}
}

// The manual tells the users of pgx to set client_encoding if the database is not in UTF-8.
func TestInsertIntoLatin1(t *testing.T) {
	t.Parallel()
	admin := ddlConn(t)
	database := sandbox.Name(t)
	exec(t, admin, "CREATE DATABASE "+database+" ENCODING 'LATIN1' LC_COLLATE 'C' LC_CTYPE 'C' TEMPLATE template0")
	t.Cleanup(func() {
		if err := sandbox.PG(t).DropDatabase(context.WithoutCancel(t.Context()), database); err != nil {
			t.Error(err)
		}
	})
	address := strings.Replace(admin.Config().ConnString(), "/"+admin.Config().Database, "/"+database, 1)
	reader, err := pgx.Connect(t.Context(), address+"&client_encoding=UTF8") // as relay reads
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close(t.Context())
	exec(t, reader, mustDDL(t, DDLOptions{}))
	writer := insertOnly(t, reader)
	for c, want := range map[client]string{
		{}:                                  "MÃ¼ller MÃ¼ller",
		{settings: "&client_encoding=UTF8"}: "Müller Müller",
		{driver: "postgres"}:                "Müller Müller",
	} {
		var ids []string
		err := c.connect(t, writer)(func(tx any) (err error) {
			ids, err = InsertTx(t.Context(), tx, Draft{Topic: "t", Payload: []byte(`{"name": "Müller"}`), Headers: Carrier{"name": "Müller"}})
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		var got string
		err = reader.QueryRow(t.Context(), `SELECT concat_ws(' ', payload->>'name', headers->>'name') FROM outbox WHERE id = $1`, ids[0]).Scan(&got)
		if err != nil || got != want {
			t.Errorf("%+v: got %q, want %q, %v", c, got, want, err)
		}
	}
}
