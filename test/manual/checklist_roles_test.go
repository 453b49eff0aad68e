package manual

import (
	"errors"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/setups"
)

// createAdministrator creates the role that a managed service gives its customer.
func (g *guide) createAdministrator(pg *sandbox.Postgres) {
	g.t.Helper()
	g.execAt(pg.URL("postgres"),
		"CREATE ROLE administrator LOGIN CREATEROLE CREATEDB REPLICATION",
		"GRANT pg_monitor TO administrator WITH ADMIN OPTION")
	g.must(pg.SetPassword(g.t.Context(), "administrator", "secret"))
}

// letRelayReplicate runs the page's statement that gives REPLICATION. The superuser stands in for a managed service.
func (g *guide) letRelayReplicate(pg *sandbox.Postgres) {
	g.t.Helper()
	g.execAt(pg.URL("postgres"), g.quoted("ALTER ROLE relay REPLICATION"))
}

// adminURL is that of the reader, who is the administrator unless the test has chosen a superuser.
func (p *production) adminURL(pg *sandbox.Postgres, database string) string {
	if p.choices.superuser {
		return pg.URL(database)
	}
	return loginURL(pg, "administrator", database)
}

func loginURL(pg *sandbox.Postgres, role, database string) string {
	return "postgres://" + role + ":secret@" + pg.Addr() + "/" + database
}

func shopURL(pg *sandbox.Postgres, role string) string { return loginURL(pg, role, "shop") }

// createShop creates what the checklist assumes.
func (p *production) createShop(pg *sandbox.Postgres) {
	p.t.Helper()
	p.createAdministrator(pg)
	p.execAt(p.adminURL(pg, "postgres"),
		"CREATE ROLE app LOGIN",
		"CREATE ROLE migrator LOGIN",
		"GRANT migrator TO CURRENT_USER",
		"CREATE DATABASE shop OWNER migrator")
	p.must(pg.SetPassword(p.t.Context(), "app", "secret"))
	p.must(pg.SetPassword(p.t.Context(), "migrator", "secret"))
}

// createRoles is the first part of step 4. It returns the reader, who has come to the privileges.
func (p *production) createRoles() *guide {
	p.t.Helper()
	step := p.checklistStep("Grant the privileges")
	p.asAdmin(step.psqlInput())
	p.must(p.pg.SetPassword(p.t.Context(), "relay", "secret")) // the same password, but cheaper to check
	p.execAt(p.pg.URL("postgres"), "ALTER ROLE relay REPLICATION", setups.CarefulSettingsSQL())
	return step
}

// grantPrivileges is the rest of step 4.
func (p *production) grantPrivileges(step *guide) {
	p.t.Helper()
	p.asAdmin(step.psqlInput())
}

func (p *production) asAdmin(statements ...string) {
	p.t.Helper()
	for _, sql := range statements {
		if _, err := p.admin.Exec(p.t.Context(), sql); err != nil {
			p.t.Fatalf("%s: %v", sql, err)
		}
	}
}

// majorBefore16 returns the newest major of this run in which CREATEROLE may manage every ordinary role. From 16 on it
// takes a membership. A run without such a major gets its usual one.
func majorBefore16(t *testing.T) int {
	t.Helper()
	chosen := sandbox.PG(t).Major()
	for _, major := range sandbox.Majors(t) {
		if major < 16 {
			chosen = major
		}
	}
	return chosen
}

// ormSavesEvents checks the application's grant with the statements that SQLAlchemy 2.1 and Django 5.2 send for a new
// entity. Both read the defaults back, even if the application has chosen the id.
func (p *production) ormSavesEvents() {
	p.t.Helper()
	const id = "0198c5f2-7c00-7000-8000-000000000001"
	tx, err := p.app.Begin(p.t.Context())
	p.must(err)
	defer func() { p.must(tx.Rollback(p.t.Context())) }()
	save := func(sql string, args ...any) {
		p.t.Helper()
		if _, err := tx.Exec(p.t.Context(), sql, args...); err != nil {
			p.t.Fatalf("%s: %v", sql, err)
		}
	}
	save(`INSERT INTO outbox (topic, payload, aggregate_id) VALUES ($1::VARCHAR, $2::JSONB, $3::VARCHAR)
		RETURNING outbox.id, outbox.created_at`, "a", "{}", "1")
	save(`INSERT INTO outbox (id, topic, payload, aggregate_id) VALUES ($1::UUID, $2::VARCHAR, $3::JSONB, $4::VARCHAR)
		RETURNING outbox.created_at`, id, "a", "{}", "1")
	save(`INSERT INTO "outbox" ("id", "topic", "payload", "created_at") VALUES (DEFAULT, 'a', '{}'::jsonb, DEFAULT)
		RETURNING "outbox"."id", "outbox"."created_at"`)
}

// eventsStayHidden checks that the application can read nothing of an event but its id and its time.
func (p *production) eventsStayHidden() {
	p.t.Helper()
	const insufficientPrivilege = "42501"
	for _, column := range []string{"topic", "payload", "aggregate_id", "sequence", "headers"} {
		_, err := p.app.Exec(p.t.Context(), "SELECT "+column+" FROM outbox")
		if refusal, ok := errors.AsType[*pgconn.PgError](err); !ok || refusal.Code != insufficientPrivilege {
			p.t.Errorf("the application reads the column %s: %v", column, err)
		}
	}
}
