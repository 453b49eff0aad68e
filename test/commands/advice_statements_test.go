package commands

import (
	"context"
	"errors"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/health/checkup"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/harness"
)

// administratorAttributes are those of the administrator that a managed service offers in place of a superuser.
const administratorAttributes = "CREATEROLE CREATEDB REPLICATION"

// administeredDatabase creates a database that belongs to such an administrator, and returns that role's URL for it.
func administeredDatabase(t *testing.T, pg *sandbox.Postgres, name string) string {
	t.Helper()
	address, err := url.Parse(pg.URL("postgres"))
	sandbox.Require(t, err)
	address.User = newRole(t, pg, administratorAttributes)
	// From PostgreSQL 16, a role cannot be dropped while a membership that it has granted exists.
	afterwards(t, pg.URL("postgres"), `DROP OWNED BY `+address.User.Username())
	quoted := pgx.Identifier{name}.Sanitize()
	_, err = superuser(t, address.String()).Exec(t.Context(), `CREATE DATABASE `+quoted)
	sandbox.Require(t, err)
	afterwards(t, pg.URL("postgres"), `DROP DATABASE `+quoted+` WITH (FORCE)`)
	address.Path = "/" + name
	return address.String()
}

// fixAbout returns the first fix that doctor prints about a subject, or "".
func (p *doctorWorld) fixAbout(about string) string {
	p.Helper()
	_, report, _ := p.doctor()
	at := slices.IndexFunc(report.Checks, func(c checkup.DoctorCheck) bool { return c.About == about && c.Fix != "" })
	if at < 0 {
		return ""
	}
	return report.Checks[at].Fix
}

// pasteLines sends the statements of a fix one by one, up to the first that fails, and returns those that remain.
func (p *doctorWorld) pasteLines(lines []string) (remaining []string, err error) {
	ctx, cancel := context.WithTimeout(p.Context(), sandbox.Stretch(20*time.Second))
	defer cancel()
	for i, line := range lines {
		if !human.IsSQL(line) {
			continue
		}
		if err := p.db.PgConn().Exec(ctx, line).Close(); err != nil {
			return lines[i:], err
		}
	}
	return nil, nil
}

// holdInsertLock takes the lock of an insert on the outbox and its children, and keeps it until release is called. A
// statement waits for that lock exactly if inserts would wait for the statement.
func (p *doctorWorld) holdInsertLock() (release func()) {
	p.Helper()
	holder := superuser(p.T, p.database)
	_, err := holder.Exec(p.Context(), `BEGIN; LOCK TABLE `+p.name+`.outbox IN ROW EXCLUSIVE MODE`)
	sandbox.Require(p.T, err)
	return func() {
		_, err := holder.Exec(p.Context(), `COMMIT`)
		sandbox.Require(p.T, err)
	}
}

func (p *doctorWorld) dropConstraint() {
	p.sql(`ALTER TABLE outbox DROP CONSTRAINT ` + outbox.CheckName)
}

// partitionByDay replaces the table with one that has relay's own partitions.
func (p *doctorWorld) partitionByDay() {
	p.Helper()
	p.relay("slot drop --drop-publication")
	p.sql(`DROP TABLE outbox`)
	p.relay("outbox create --partition-by day --message-bytes 1MiB")
	p.sql(`GRANT SELECT ON outbox TO ` + p.role.Username())
	p.relay("slot create")
}

// partitionIn returns the partition for a day in the future.
func (p *doctorWorld) partitionIn(days int) outbox.Table {
	return outbox.Table{Schema: p.name, Name: "outbox"}.Partition(time.Now().AddDate(0, 0, days))
}

// An administrator who is no superuser pastes each statement beside a transaction that does not end. A statement either
// passes it, or gives up. PostgreSQL's catalog shows whether the statement has rewritten the table.
func TestPrintedStatementsSpareInserts(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := harness.OwnPostgres(t, map[string]string{"max_replication_slots": "30"}) // a fix creates a role
	role := newRole(t, pg, "REPLICATION")
	database := administeredDatabase(t, pg, sandbox.Name(t))
	const passes, givesUp = false, true
	const rewrites, scans = "rewrites the table", "scans the table"
	for _, c := range []struct {
		name, about string
		locks       bool
		says        string
		sick        func(p *doctorWorld)
	}{
		{"nullable", "columns", givesUp, scans, func(p *doctorWorld) {
			p.sql(`ALTER TABLE outbox ALTER topic DROP NOT NULL`)
		}},
		{"headers", "columns", givesUp, rewrites, func(p *doctorWorld) {
			p.sql(`ALTER TABLE outbox DROP headers, ADD headers text[]`)
		}},
		{"large objects", "columns", givesUp, rewrites, func(p *doctorWorld) {
			p.sql(`ALTER TABLE outbox DROP payload, ADD payload oid`)
		}},
		{"unlogged", "table", givesUp, rewrites, func(p *doctorWorld) {
			p.alter(`DROP TABLE outbox`)
			p.sql(`ALTER TABLE outbox SET UNLOGGED`)
		}},
		{"constraint", "table_check", givesUp, "", (*doctorWorld).dropConstraint},
		{"constraint with a function", "table_check", givesUp, "", func(p *doctorWorld) {
			p.flags = []string{"--check-function"}
		}},
		{"constraint for unread rows", "table_check", givesUp, scans, func(p *doctorWorld) {
			p.dropConstraint()
			p.sql(`REVOKE SELECT ON outbox FROM ` + role.Username())
		}},
		{"higher limit", "table_check", givesUp, "", func(p *doctorWorld) {
			p.sql(`DROP TABLE outbox`)
			p.relay("outbox create --message-bytes 64KiB")
		}},
		{"age", "created_at", givesUp, "", func(p *doctorWorld) {
			p.sql(`ALTER TABLE outbox DROP created_at`)
			p.flags = []string{"--retention=72h"}
		}},
		{"index on partitions", "audit_index", givesUp, scans, func(p *doctorWorld) {
			p.partitionByDay()
			p.sql(`DROP INDEX outbox_created_at_idx`)
		}},
		{"owner of partitions", "partitions", givesUp, "", func(p *doctorWorld) {
			p.partitionByDay()
			p.flags = []string{"--retention=72h"}
		}},
		{"partition of another owner", "partitions", givesUp, "and of the owners of the partitions", func(p *doctorWorld) {
			p.partitionByDay()
			other := p.name // a role may have the name of a schema
			p.sql(`CREATE ROLE `+other, `GRANT `+other+` TO CURRENT_USER`, `GRANT CREATE ON SCHEMA `+p.name+` TO `+other,
				`ALTER TABLE `+p.partitionIn(7).SQL()+` OWNER TO `+other)
			administrator, err := url.Parse(p.database)
			sandbox.Require(p.T, err)
			p.role = administrator.User // so that doctor finds nothing else about the partitions
		}},
		{"child", "children", givesUp, "", func(p *doctorWorld) { p.sql(`CREATE TABLE child () INHERITS (outbox)`) }},
		{"unlogged child", "children", givesUp, rewrites, func(p *doctorWorld) {
			p.sql(`CREATE UNLOGGED TABLE child () INHERITS (outbox)`)
		}},

		{"no publication", "publication_rights", passes, "with CREATE on the database", func(p *doctorWorld) {
			p.relay("slot drop --drop-publication")
		}},
		{"no insert", "publication_operations", passes, "", func(p *doctorWorld) { p.alter(`SET (publish = '')`) }},
		{"unpublished", "publication_table", passes, "", func(p *doctorWorld) { p.alter(`DROP TABLE outbox`) }},
		{"unreadable", "table_rights", passes, "", func(p *doctorWorld) {
			p.sql(`REVOKE SELECT ON outbox FROM ` + role.Username())
		}},
		{"exposed", "table_access", passes, "", func(p *doctorWorld) {
			p.sql(`GRANT USAGE ON SCHEMA `+p.name+` TO PUBLIC`, `GRANT DELETE ON outbox TO PUBLIC`)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			p := newDoctorWorld(t, database, role).settle()
			c.sick(p)
			fix := p.fixAbout(c.about)
			if fix == "" || !strings.Contains(fix, c.says) {
				t.Fatalf("want a fix that says %q, got %q", c.says, fix)
			}
			files := p.tableFiles()

			release := p.holdInsertLock()
			remaining, err := p.pasteLines(strings.Split(fix, "\n"))
			refusal, refused := errors.AsType[*pgconn.PgError](err)
			gaveUp := refused && refusal.Code == "55P03"
			if gaveUp != c.locks || err != nil && !gaveUp {
				t.Fatalf("beside a writer: %v\n%s", err, fix)
			}
			release()
			_, err = p.pasteLines(remaining)
			sandbox.Require(t, err)

			if after := p.fixAbout(c.about); human.IsSQL(after) { // a repair may remain
				t.Errorf("after %s\ndoctor prints %s", fix, after)
			}
			if rewritten := p.tableFiles() != files; rewritten != strings.Contains(fix, rewrites) {
				t.Errorf("the table was rewritten: %t, by %s", rewritten, fix)
			}
		})
	}
}

// tableFiles lists the files of the doctorWorld's tables. A rewrite changes them.
func (p *doctorWorld) tableFiles() (files string) {
	p.Helper()
	const list = `SELECT array_agg(relfilenode ORDER BY oid)::text FROM pg_class
		WHERE relnamespace = $1::text::regnamespace AND relkind = 'r'`
	sandbox.Require(p.T, p.db.QueryRow(p.Context(), list, p.name).Scan(&files))
	return files
}

// What relay itself executes on an outbox takes no lock that excludes inserts.
func TestCommandsPassAWriter(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := sandbox.PG(t)
	role := newRole(t, pg, "REPLICATION")
	p := newDoctorWorld(t, administeredDatabase(t, pg, sandbox.Name(t)), role).settle()
	p.partitionByDay()
	p.sql(`DROP TABLE ` + p.partitionIn(7).SQL())
	p.holdInsertLock()
	for _, command := range []string{
		"outbox create --partition-by day", "setup", "setup --reset --yes",
		"slot drop --drop-publication", "slot create",
	} {
		p.relay(command)
	}
}
