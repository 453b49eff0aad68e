package commands

import (
	"context"
	"io"
	"net"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

// TestDoctorPostgres breaks one thing in PostgreSQL at a time.
func TestDoctorPostgres(t *testing.T) {
	t.Parallel()
	twoPhase := "!slot_two_phase slot_gap"
	if sandbox.PG(t).Major() < 15 { // only a message could show that the slot was recreated
		twoPhase = "!slot_two_phase"
	}
	sandbox.Long(t)
	pg := sandbox.PG(t)
	role, idle, chief := newRole(t, pg, "REPLICATION"), newRole(t, pg, ""), newRole(t, pg, "SUPERUSER")
	database, elsewhere := sandbox.Database(t), sandbox.Database(t)
	ascii := asciiDatabase(t, pg)
	for _, c := range []doctorCase{
		{"nothing", func(*doctorWorld) {}, ""},
		{"unreachable", func(p *doctorWorld) { p.env = append(p.env, "RELAY_DATABASE_URL="+nowhere[0][len("DATABASE_URL="):]) }, "!postgres_unreachable"},
		{"password", func(p *doctorWorld) { p.role = url.UserPassword(role.Username(), "wrong") }, "!postgres_unreachable"},
		{"pooler", func(p *doctorWorld) { p.database = refuseReplication(p.T, p.database, "08P01") }, "!connection_pooled"},
		{"no replication", func(p *doctorWorld) { p.database = refuseReplication(p.T, p.database, "28000") }, "!replication_refused"},

		{"role", func(p *doctorWorld) { p.become(idle) }, "!role_without_replication state_unavailable"},
		{"superuser", func(p *doctorWorld) { p.become(chief) }, "role_superuser"},
		{"select", func(p *doctorWorld) { p.sql(`REVOKE SELECT ON outbox FROM ` + role.Username()) }, "table_not_readable"},
		{"usage", func(p *doctorWorld) { p.sql(`REVOKE USAGE ON SCHEMA ` + p.name + ` FROM ` + role.Username()) }, "table_not_readable"},
		{"owner", func(p *doctorWorld) { p.relay("slot drop --drop-publication") }, "!publication_missing !slot_missing role_cannot_publish"},

		{"public", func(p *doctorWorld) {
			p.sql(`GRANT USAGE ON SCHEMA `+p.name+` TO PUBLIC`, `GRANT INSERT (topic) ON outbox TO PUBLIC`)
		}, "table_exposed"},

		{"slot", func(p *doctorWorld) { p.relay("slot drop") }, "!slot_missing"},
		{"plugin", func(p *doctorWorld) { p.otherSlot(`'test_decoding'`) }, "!slot_wrong_plugin"},
		{"two phase", func(p *doctorWorld) { p.otherSlot(`'pgoutput', false, true`) }, twoPhase},
		{"database", func(p *doctorWorld) {
			p.relay("slot drop")
			there := superuser(p.T, elsewhere)
			if _, err := there.Exec(p.Context(), `SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, p.name); err != nil {
				p.Fatal(err)
			}
		}, "!slot_wrong_database"},

		{"publication", func(p *doctorWorld) { p.sql(`DROP PUBLICATION ` + p.name) }, "!publication_missing role_cannot_publish"},
		{"younger publication", func(p *doctorWorld) {
			// One transaction: another subtest's write in between would make decoding fail.
			p.sql(`BEGIN`, `DROP PUBLICATION `+p.name, `CREATE PUBLICATION `+p.name+` FOR TABLE outbox WITH (publish = 'insert')`, `COMMIT`)
		}, "publication_maybe_younger slot_gap"},
		{"no insert", func(p *doctorWorld) { p.alter(`SET (publish = '')`) }, "!publication_without_insert"},
		{"operations", func(p *doctorWorld) { p.alter(`SET (publish = 'insert, delete')`) }, "publication_more_operations"},
		{"width", func(p *doctorWorld) { p.sql(`CREATE TABLE orders (id int)`); p.alter(`ADD TABLE orders`) }, "publication_wider"},
		{"new table", func(p *doctorWorld) {
			p.sql(`DROP TABLE outbox`)
			p.relay("outbox create --message-bytes=1MiB")
			p.sql(`GRANT SELECT ON outbox TO ` + role.Username())
		}, "!table_not_published"},
		{"partitions", func(p *doctorWorld) { p.partition(); p.alter(`SET (publish_via_partition_root = false)`) }, "!partition_without_root rows_move table_unchecked"},
		{"partition", func(p *doctorWorld) {
			p.partition()
			p.sql(`GRANT SELECT ON outbox_1 TO ` + role.Username())
			p.env = append(p.env, "RELAY_TABLE="+p.name+".outbox_1")
		}, "!partition_under_parent"},

		{"table", func(p *doctorWorld) { p.sql(`DROP TABLE outbox`) }, "!table_missing"},
		{"view", func(p *doctorWorld) {
			p.sql(`ALTER TABLE outbox RENAME TO rows`, `CREATE VIEW outbox AS TABLE rows`, `GRANT SELECT ON outbox TO `+role.Username())
		}, "!table_missing"}, // it was renamed
		{"view of another table", func(p *doctorWorld) {
			p.sql(`CREATE TABLE rows (LIKE outbox)`, `DROP TABLE outbox`, `CREATE VIEW outbox AS TABLE rows`, `GRANT SELECT ON outbox TO `+role.Username())
		}, "!table_unfit"},
		{"column", func(p *doctorWorld) { p.sql(`ALTER TABLE outbox DROP payload`) }, "!column_missing"},
		{"subject column", func(p *doctorWorld) { p.flags = []string{"--subject", p.subject("{tenant}")} }, "!column_missing"},
		{"generated column", func(p *doctorWorld) {
			p.sql(`ALTER TABLE outbox DROP topic, ADD topic text NOT NULL GENERATED ALWAYS AS (headers ->> 'x') STORED`)
		}, "!column_generated table_unchecked"},
		{"nullable column", func(p *doctorWorld) { p.sql(`ALTER TABLE outbox ALTER topic DROP NOT NULL`) }, "column_nullable"},
		{"headers", func(p *doctorWorld) { p.sql(`ALTER TABLE outbox DROP headers, ADD headers text[]`) }, "!column_type table_unchecked"},
		{"payload", func(p *doctorWorld) { p.sql(`ALTER TABLE outbox ALTER payload TYPE int USING 0`) }, "column_type"},
		{"id", func(p *doctorWorld) { p.sql(`ALTER TABLE outbox ALTER id DROP DEFAULT, ALTER id TYPE bigint USING 0`) }, "id_not_uuid"},
		{"key", func(p *doctorWorld) { p.sql(`ALTER TABLE outbox DROP CONSTRAINT outbox_pkey`) }, "id_not_unique"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			p := newDoctorWorld(t, database, role).settle()
			c.cause(p)
			p.diagnose(c, wellKnown)
		})
	}
	t.Run("check", func(t *testing.T) { // the line that is printed works as it is
		t.Parallel()
		p := newDoctorWorld(t, database, role).settle()
		p.sql(`ALTER TABLE outbox DROP CONSTRAINT ` + outbox.CheckName)
		_, report, _ := p.doctor()
		for _, check := range report.Checks {
			if check.About == "table_check" {
				p.sql(check.Fix)
			}
		}
		p.diagnose(doctorCase{}, wellKnown)
		if _, err := p.db.Exec(t.Context(),
			`INSERT INTO outbox (id, topic, payload) VALUES (gen_random_uuid(), 'a b', '{}')`); err == nil {
			t.Error("the table still takes what can never be stored")
		}
	})
	t.Run("encoding", func(t *testing.T) {
		t.Parallel()
		newDoctorWorld(t, ascii, role).settle().diagnose(doctorCase{want: "database_encoding"}, wellKnown)
	})
	for _, c := range []doctorCase{ // column lists and row filters came with 15
		{"row filter", func(p *doctorWorld) { p.alter(`SET TABLE outbox WHERE (topic <> 'x')`) }, "!row_filter slot_gap"},
		{"column list", func(p *doctorWorld) { p.alter(`SET TABLE outbox (id, topic, aggregate_id, sequence, headers)`) }, "!column_not_published slot_gap"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			if pg.Major() < 15 {
				t.Skip("needs PostgreSQL 15")
			}
			p := newDoctorWorld(t, database, role).settle()
			c.cause(p)
			p.diagnose(c, wellKnown)
		})
	}
}

// become gives the relay another role, with the same rights on the table.
func (p *doctorWorld) become(role *url.Userinfo) {
	p.Helper()
	p.sql(`GRANT USAGE ON SCHEMA `+p.name+` TO `+role.Username(), `GRANT SELECT ON outbox TO `+role.Username())
	p.role = role
}

// otherSlot puts another slot in the place of the relay's.
func (p *doctorWorld) otherSlot(arguments string) {
	p.Helper()
	p.relay("slot drop")
	p.sql(`SELECT pg_create_logical_replication_slot('` + p.name + `', ` + arguments + `)`)
}

func (p *doctorWorld) alter(change string) {
	p.Helper()
	p.sql(`ALTER PUBLICATION ` + p.name + ` ` + change)
}

// partition makes all anew, with a table that has a partition.
func (p *doctorWorld) partition() {
	p.Helper()
	p.relay("slot drop --drop-publication")
	p.sql(`DROP TABLE outbox`, `CREATE TABLE outbox (id uuid, topic text NOT NULL, payload jsonb, created_at timestamptz NOT NULL DEFAULT now(),
		PRIMARY KEY (id, created_at)) PARTITION BY RANGE (created_at)`, `CREATE TABLE outbox_1 PARTITION OF outbox DEFAULT`,
		`GRANT SELECT ON outbox TO `+p.role.Username())
	p.relay("slot create")
}

// asciiDatabase makes a database without an encoding and returns its URL.
func asciiDatabase(t *testing.T, pg *sandbox.Postgres) string {
	t.Helper()
	name := sandbox.Name(t)
	conn := superuser(t, pg.URL("postgres"))
	if _, err := conn.Exec(t.Context(), `CREATE DATABASE `+name+` TEMPLATE template0 ENCODING 'SQL_ASCII'`); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := pg.DropDatabase(context.WithoutCancel(t.Context()), name); err != nil {
			t.Error(err)
		}
	})
	return pg.URL(name)
}

// refuseReplication stands between relay and server: it passes normal connections on and refuses replication with the
// code. It returns the database's URL through it.
func refuseReplication(t *testing.T, database, code string) string {
	t.Helper()
	u, err := url.Parse(database)
	if err != nil {
		t.Fatal(err)
	}
	target := u.Host
	var lc net.ListenConfig
	listener, err := lc.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	all.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			all.Go(func() { passOn(t, conn, target, code) })
		}
	})
	t.Cleanup(func() { _ = listener.Close(); all.Wait() })
	u.Host = listener.Addr().String()
	return u.String()
}

func passOn(t *testing.T, client net.Conn, target, code string) {
	defer client.Close()
	backend := pgproto3.NewBackend(client, client)
	first, err := backend.ReceiveStartupMessage()
	startup, ok := first.(*pgproto3.StartupMessage)
	if err != nil || !ok {
		return
	}
	if startup.Parameters["replication"] != "" {
		backend.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: code, Message: "unsupported startup parameter: replication"})
		_ = backend.Flush()
		return
	}
	var dialer net.Dialer
	server, err := dialer.DialContext(t.Context(), "tcp", target)
	if err != nil {
		return
	}
	defer server.Close()
	bytes, err := startup.Encode(nil)
	if err != nil {
		return
	}
	if _, err := server.Write(bytes); err != nil {
		return
	}
	var back sync.WaitGroup
	back.Go(func() { _, _ = io.Copy(client, server); _ = client.Close() })
	_, _ = io.Copy(server, client)
	_ = server.Close()
	back.Wait()
}

func TestDoctorText(t *testing.T) {
	t.Parallel()
	role := newRole(t, sandbox.PG(t), "REPLICATION")
	p := newDoctorWorld(t, sandbox.Database(t), role)
	p.relay("slot create")
	got := relay(t, p.environ(p.as(p.role)), "doctor")
	for _, want := range []string{
		"PostgreSQL ", "\n  ok    wal_level               logical\n", "\n  FAIL  stream                  stream " + p.stream + " does not exist\n",
		"\n        relay setup  # if the stream was lost", "1 failed: fix what failed, then run relay doctor again\n",
	} {
		if !strings.Contains(got.stdout, want) {
			t.Errorf("no %q in\n%s", want, got.stdout)
		}
	}
	if got.code != exitVerdict || got.stderr != "" {
		t.Errorf("%+v", got)
	}
}
