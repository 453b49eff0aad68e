package inboxrow_test

import (
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/internal/sandbox"
)

func TestMain(m *testing.M) {
	sandbox.Main()
	os.Exit(sandbox.Run(m))
}

// behaviour is what a table does with three claims, each in its own transaction: an event, its duplicate, and another
// event. The server shows it, so it is independent of the catalog's reading.
type behaviour string

const (
	once    behaviour = "takes each event once"
	twice   behaviour = "accepts the duplicate"
	swallow behaviour = "takes the other event for a duplicate"
	fails   behaviour = "fails"
)

type verdict string

const (
	fit        verdict = "fit"
	warned     verdict = "warned"
	unwritable verdict = "refused for claims"
	unfit      verdict = "refused"
)

const (
	columns = `consumer text NOT NULL, event_id text NOT NULL, processed_at timestamptz NOT NULL DEFAULT now()`
	ourKey  = `UNIQUE (consumer, event_id)`
	byHash  = ` PARTITION BY HASH (event_id);
		CREATE TABLE p0 PARTITION OF processed_events FOR VALUES WITH (MODULUS 2, REMAINDER 0);
		CREATE TABLE p1 PARTITION OF processed_events FOR VALUES WITH (MODULUS 2, REMAINDER 1);`
	trigger = `; CREATE TRIGGER f BEFORE INSERT ON processed_events FOR EACH ROW EXECUTE FUNCTION f()`
)

func create(parts ...string) string {
	return `CREATE TABLE processed_events (` + strings.Join(parts, ", ") + `)`
}

type tableCase struct {
	name, ddl string
	does      behaviour
	want      verdict
	names     string // a part of the error or of the warning
}

func fitTables() []tableCase {
	return []tableCase{
		{"no table", ``, fails, fit, ""},
		{"the inbox's", inbox.DDL(), once, fit, ""},
		{"a serial id", create(`id serial PRIMARY KEY`, columns, ourKey), once, fit, ""},
		{"a random id", create(`id uuid PRIMARY KEY DEFAULT gen_random_uuid()`, columns, `UNIQUE (event_id, consumer)`), once, fit, ""},
		{"an identity", create(`id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY`, columns, ourKey), once, fit, ""},
		{"a random text", create(`id text PRIMARY KEY DEFAULT md5(random()::text)`, columns, ourKey), once, fit, ""},
		{"a key on a column that stays null", create(columns, ourKey, `request text UNIQUE`), once, fit, ""},
		{"a wider key beside ours", create(columns, ourKey, `n int DEFAULT 1, UNIQUE (consumer, event_id, n)`), once, fit, ""},
		{"an included column", create(columns, ourKey+` INCLUDE (processed_at)`), once, fit, ""},
		{"partitions under our key", create(columns, ourKey) + byHash, once, fit, ""},
		{
			"other types",
			`CREATE DOMAIN moment AS timestamp(3) NOT NULL DEFAULT CURRENT_TIMESTAMP;` +
				create(`consumer varchar(50), event_id varchar, processed_at moment`, ourKey),
			once, fit, "",
		},
	}
}

func doubtfulTables() []tableCase {
	return []tableCase{
		{"a key on the id", create(columns, `PRIMARY KEY (event_id)`), once, warned, "on event_id alone"},
		{"a key on the id beside ours", create(columns, ourKey, `UNIQUE (event_id)`), once, warned, "on event_id alone"},
		{"no time", create(`consumer text, event_id text, processed_at timestamptz`, ourKey), once, warned, "never pruned"},
		{
			"keys on the partitions",
			create(columns) + byHash + `ALTER TABLE p0 ADD ` + ourKey + `; ALTER TABLE p1 ADD ` + ourKey,
			once, warned, `"p0_consumer_event_id_key" rejects each duplicate`,
		},
		{
			"a view", `CREATE TABLE ids (` + columns + `, ` + ourKey + `); CREATE VIEW processed_events AS TABLE ids`,
			once, warned, "a view",
		},
		{
			"a tenant in the key", create(columns, `tenant text NOT NULL DEFAULT current_user, UNIQUE (tenant, consumer, event_id)`),
			once, warned, "rejects each duplicate",
		},
		{
			"a partial key", create(columns) + `; CREATE UNIQUE INDEX ON processed_events (consumer, event_id) WHERE consumer = 'x'`,
			twice, warned, "rejects each duplicate",
		},
		{
			"a key on an expression", create(columns) + `; CREATE UNIQUE INDEX ON processed_events (consumer, lower(event_id))`,
			once, warned, "takes for duplicates",
		},
		{
			"a key on a generated column", create(columns, `k text GENERATED ALWAYS AS (consumer || event_id) STORED UNIQUE`),
			once, warned, "takes for duplicates",
		},
		{"an exclusion", create(columns, `EXCLUDE (consumer WITH =, event_id WITH =)`), once, warned, "rejects each duplicate"},
		{"a key on a constant", create(columns, ourKey, `part varchar(9) DEFAULT 'a' UNIQUE`), swallow, warned, "lacks event_id"},
		{
			"a trigger that fills a column",
			`CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.kind = 1; RETURN NEW; END';` +
				create(columns, ourKey, `kind int NOT NULL`) + trigger,
			once, warned, "a trigger",
		},
		{
			"a trigger that moves the row",
			`CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';` + create(columns, ourKey) + trigger,
			swallow, warned, "skips its row",
		},
		{
			"an id from a function", create(`id int PRIMARY KEY DEFAULT pg_backend_pid()`, columns, ourKey),
			swallow, warned, "lacks event_id",
		},
		{"no WAL", `CREATE UNLOGGED TABLE processed_events (` + columns + `, ` + ourKey + `)`, once, warned, "unlogged"},
		{
			"a padded id", create(`consumer text, event_id char(36), processed_at timestamptz DEFAULT now()`, ourKey),
			once, warned, "type character,",
		},
		{
			"a frozen time", create(`consumer text, event_id text, processed_at timestamptz DEFAULT 'now()'`, ourKey),
			once, warned, "pruned too early",
		},
		{
			"a trigger in place of a key",
			`CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS
				'BEGIN RETURN CASE WHEN NEW.event_id NOT IN (SELECT event_id FROM processed_events) THEN NEW END; END';` +
				create(columns) + trigger,
			once, warned, "no unique key",
		},
	}
}

func refusedTables() []tableCase {
	const duplicates = "an event can take effect twice"
	return []tableCase{
		{"the textbook's", create(`event_id text PRIMARY KEY`), fails, unfit, "no column consumer; it has no column processed_at"},
		{"a uuid", create(`consumer text, event_id uuid, processed_at timestamptz`, ourKey), fails, unfit, "type uuid"},
		{"a number for a time", create(`consumer text, event_id text, processed_at bigint`, ourKey), fails, unfit, "type bigint"},
		{"no key", create(columns), twice, unfit, duplicates},
		{"a plain index", create(`id serial PRIMARY KEY`, columns) + `; CREATE INDEX ON processed_events (event_id)`, twice, unfit, duplicates},
		{"a serial in the key", create(columns, `id serial, UNIQUE (consumer, event_id, id)`), twice, unfit, duplicates},
		{"a null in the key", create(columns, `kind text, UNIQUE (consumer, event_id, kind)`), twice, unfit, duplicates},
		{"the time in the key", create(columns, `UNIQUE (consumer, event_id, processed_at)`) + byHash, twice, unfit, duplicates},
		{"a required column", create(columns, ourKey, `"Kind" text NOT NULL`), fails, unwritable, `"Kind" is NOT NULL`},
		{"a required id", create(`id uuid PRIMARY KEY`, columns, ourKey), fails, unwritable, `"id" is NOT NULL`},
		{
			"a required time", create(`consumer text, event_id text, processed_at timestamp NOT NULL`, ourKey),
			fails, unwritable, `"processed_at" is NOT NULL`,
		},
		{
			"a rule", create(columns, ourKey) + `; CREATE RULE r AS ON UPDATE TO processed_events DO INSTEAD NOTHING`,
			fails, unwritable, "a rule",
		},
		{
			"a view that is read-only", `CREATE TABLE ids (` + columns + `); CREATE VIEW processed_events AS SELECT DISTINCT * FROM ids`,
			fails, unwritable, "cannot insert",
		},
		{"a deferrable key", create(columns, ourKey+` DEFERRABLE`), fails, unwritable, "deferrable"},
	}
}

func TestJudgeTable(t *testing.T) {
	t.Parallel()
	for _, major := range sandbox.Majors(t) {
		t.Run(strconv.Itoa(major), func(t *testing.T) {
			t.Parallel()
			pg, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{Major: major})
			sandbox.Require(t, err)
			defer pg.Close()
			conn, err := pgx.Connect(t.Context(), pg.URL("postgres"))
			sandbox.Require(t, err)
			defer conn.Close(t.Context())
			cases := slices.Concat(fitTables(), doubtfulTables(), refusedTables())
			if major >= 15 {
				ddl := create(columns, ourKey, `request text UNIQUE NULLS NOT DISTINCT`)
				cases = append(cases, tableCase{"equal nulls", ddl, swallow, warned, "lacks event_id"})
			}
			for _, c := range cases {
				c.check(t, conn)
			}
		})
	}
}

func (c tableCase) check(t *testing.T, conn *pgx.Conn) {
	t.Helper()
	const emptySchema = `DROP SCHEMA IF EXISTS "My inbox" CASCADE; CREATE SCHEMA "My inbox"; SET search_path = "My inbox";`
	_, err := conn.Exec(t.Context(), emptySchema+c.ddl)
	sandbox.Require(t, err)
	judgement, err := inboxrow.JudgeTable(t.Context(), conn)
	sandbox.Require(t, err)
	got, text := verdictOf(judgement)
	if got != c.want || !strings.Contains(text, c.names) {
		t.Errorf("%s: %s, want %s for %q: %s", c.name, got, c.want, c.names, text)
	}
	if got != fit && !strings.HasPrefix(text, `table "My inbox".processed_events `) {
		t.Errorf("%s: the text does not name the table: %s", c.name, text)
	}
	if does := try(t, conn, judgement.ConflictTarget()); does != c.does {
		t.Errorf("%s: the table %s, but the case says that it %s", c.name, does, c.does)
	}
}

func verdictOf(j inboxrow.Judgement) (verdict, string) {
	switch {
	case j.ForReading() != nil:
		return unfit, j.ForReading().Error()
	case j.ForClaims() != nil:
		return unwritable, j.ForClaims().Error()
	case j.Warning() != "":
		return warned, j.Warning()
	}
	return fit, ""
}

func try(t *testing.T, conn *pgx.Conn, target string) behaviour {
	t.Helper()
	claim := `INSERT INTO processed_events (consumer, event_id) VALUES ('shipping', $1::text) ON CONFLICT ` + target + ` DO NOTHING
		RETURNING extract(epoch FROM processed_at)`
	var inserted []bool
	for _, id := range []string{"1", "1", "2"} {
		tag, err := conn.Exec(t.Context(), claim, pgx.QueryExecModeExec, id)
		if err != nil {
			return fails
		}
		inserted = append(inserted, tag.RowsAffected() == 1)
	}
	switch {
	case inserted[1]:
		return twice
	case !inserted[2]:
		return swallow
	}
	return once
}
