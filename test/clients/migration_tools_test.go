package clients

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
)

const inboxFirst = "&options=-csearch_path%3Dinbox,public"

func frameworksBlock(t *testing.T, words string) string {
	t.Helper()
	return reference.BlockWith(t, reference.ManualPage(t, frameworksPage), words)
}

// alembicDropsTheInbox generates a migration from no models, with the page's filter or none, and with further options.
func alembicDropsTheInbox(s *site, url, options string) bool {
	script := reference.BlockWith(s.T, reference.ManualPage(s.T, "producing.md"), "def include_name") + `
import sys
from alembic.autogenerate import produce_migrations, render_python_code
from alembic.migration import MigrationContext
from sqlalchemy import MetaData, create_engine

with create_engine("postgresql+psycopg:" + sys.argv[1].partition(":")[2]).connect() as connection:
    context = MigrationContext.configure(connection, opts=dict(` + options + `))
    print(render_python_code(produce_migrations(context, MetaData()).upgrade_ops))`
	migration := harness.Execute(s.T, s.T.TempDir(), s.service.interpreter, "-c", script, url)
	harness.Says(s.T, "the migration", migration, "drop_table('effects'")
	return strings.Contains(migration, "processed_events") || strings.Contains(migration, "inbox") ||
		strings.Contains(migration, "outbox")
}

func TestAlembicLeavesTheInbox(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newSite(t, python(t, "testdata/service.py"))
	s.Exec(`CREATE SCHEMA inbox`)
	s.publish("first")
	s.replica("DATABASE_URL=" + s.Database + inboxFirst)
	s.expectEffects("first")
	if alembicDropsTheInbox(s, s.Database, "") {
		t.Error("a schema of its own does not protect the inbox")
	}
	if !alembicDropsTheInbox(s, s.Database+inboxFirst, "") {
		t.Error("the page warns needlessly of giving Alembic the service's URL")
	}
	s.Exec(inbox.DDL()) // a second inbox, in public
	s.MustDo("outbox", "create")
	if alembicDropsTheInbox(s, s.Database+inboxFirst, "include_name=include_name, include_schemas=True") {
		t.Error("the page's filter does not protect the inbox and the outbox")
	}
}

// The page's commands generate a migration beside an outbox and an inbox. These servers stand in for the script's.
func TestAlembicOfTheFlow(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newSite(t, python(t, integrations+"ordering_sqlalchemy.py", integrations+"shipping_sqlalchemy.py"))
	s.Exec(`DROP TABLE effects, members, deferred;` + inbox.DDL())
	s.MustDo("outbox", "create")
	const relations = `SELECT string_agg(relname, ' ' ORDER BY relname) FROM pg_class WHERE relname ~ '^(outbox|inbox|processed)'`
	before := s.Text(relations)
	examples, err := filepath.Abs(integrations)
	s.Must(err)
	commands := strings.NewReplacer("sh with-relay.sh ", "", "../relay/examples/integrations", `"$1"`).
		Replace(developmentBlock(t, "alembic init"))
	const functions = `pip() { :; }; alembic() { "$0" -m alembic "$@"; }; `
	harness.Execute(t, filepath.Dir(s.service.script), "env", "DATABASE_URL="+s.Database,
		"sh", "-ec", functions+commands+"\nalembic upgrade head; alembic check", s.service.interpreter, examples)
	s.expectRows(relations, before)
	s.expectRows(`SELECT tablename FROM pg_tables WHERE tablename IN ('orders', 'shipments') ORDER BY 1`, "orders", "shipments")
}

// Django needs no setting, also when it empties the database between two tests.
func TestDjangoLeavesTheOutbox(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newSite(t, python(t, integrations+"shipping_django.py"))
	s.MustDo("outbox", "create")
	s.Exec(`INSERT INTO outbox (topic, payload) VALUES ('kept', '{}')`)
	const indexes = `SELECT string_agg(indexdef, '; ' ORDER BY indexname) FROM pg_indexes WHERE tablename = 'outbox'`
	before := s.Text(indexes)

	harness.Execute(t, filepath.Dir(s.service.script), "env", "DATABASE_URL="+s.Database, s.service.interpreter, "-c", `
import os
import shipping_django
from django.apps import apps
from django.core.management import call_command

os.mkdir("shipping")
apps.set_installed_apps(["shipping"])
call_command("makemigrations", "shipping")
call_command("migrate")
call_command("flush", interactive=False)`)
	s.expectRows(`SELECT count(*)::text FROM shipments`, "0")
	s.expectRows(`SELECT topic FROM outbox`, "kept")
	s.expectRows(indexes, before)
}

// The inbox begins in public, and moves under the running service.
func TestDrizzleKitLeavesInboxAndOutbox(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newSite(t, typescript(t, "testdata/service.mts"))
	s.publish("first")
	s.replica("DATABASE_URL=" + s.Database + inboxFirst)
	s.expectEffects("first")
	s.Exec(frameworksBlock(t, "SET SCHEMA inbox"))
	s.expectRows(`SELECT tablename FROM pg_tables WHERE schemaname = 'public' ORDER BY 1`, "deferred", "effects", "members")

	s.MustDo("outbox", "create")
	dir := sandbox.NodeFolder(t)
	save(t, filepath.Join(dir, "drizzle.config.ts"), frameworksBlock(t, "schemaFilter"))
	save(t, filepath.Join(dir, "schema.ts"), `import { pgTable, serial, text } from "drizzle-orm/pg-core";
		export const effects = pgTable("effects", { n: serial(), id: text(), seen: text() });`)
	harness.Execute(t, dir, "env", "MIGRATION_URL="+s.Database, "../node_modules/.bin/drizzle-kit", "push", "--force")
	s.expectRows(`SELECT tablename FROM pg_tables WHERE schemaname = 'public' ORDER BY 1`, "effects", "outbox")
	s.publish("first", "second")
	s.expectEffects("first", "second")
}
