package manual

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/reference"
)

// fullPostgres is emptyPostgres of an installation with pg_dump and pg_upgrade.
func fullPostgres(t *testing.T) *sandbox.Postgres {
	t.Helper()
	pg := emptyPostgres(t, 0)
	if _, found := pg.Program("pg_upgrade"); !found {
		t.Skip("no PostgreSQL is installed, and a downloaded one lacks the utilities")
	}
	return pg
}

// shopDump is a file that pg_dump has written.
type shopDump struct {
	path        string
	pgRestore   string // of the same installation
	bySuperuser bool   // relay setup was run by one
}

// dumpShop dumps the database as its owner.
func (p *production) dumpShop(flags ...string) shopDump {
	p.t.Helper()
	dump := shopDump{path: filepath.Join(p.t.TempDir(), "shop.dump"), bySuperuser: p.choices.superuser}
	dump.pgRestore, _ = p.pg.Program("pg_restore")
	pgDump, _ := p.pg.Program("pg_dump")
	p.utility(pgDump, append(flags, "--format=custom", "--file", dump.path, shopURL(p.pg, "migrator"))...)
	return dump
}

// loadDump follows the page on an empty server, and uses that from then on.
func (p *production) loadDump(dump shopDump, pg *sandbox.Postgres) {
	p.t.Helper()
	p.createShop(pg)
	p.usePostgres(pg)
	p.configurePostgres()
	grants := p.createRoles()

	page := p.dumpRecipe()
	if p.choices.partitioned {
		p.asAdmin(page.quoted("GRANT outbox_owner"))
	}
	ownerIsOutOfReach := dump.bySuperuser && !p.choices.superuser
	if !ownerIsOutOfReach {
		p.loadIntoEmptyShop(dump)
		return
	}
	p.loadIntoEmptyShop(dump, page.quoted("--no-owner"))
	p.asAdmin("ALTER TABLE orders OWNER TO migrator")
	p.grantPrivileges(grants)
}

func (p *production) dumpRecipe() *guide {
	p.t.Helper()
	return &guide{t: p.t, rest: section(p.t, reference.ManualPage(p.t, "maintenance.md"), "Load a dump")}
}

// loadIntoEmptyShop is the recipe's steps 2 and 3. It pastes the command into a shell.
func (p *production) loadIntoEmptyShop(dump shopDump, flags ...string) {
	p.t.Helper()
	page := p.dumpRecipe()
	p.asAdmin(page.quoted("GRANT CREATE"))
	command := page.quoted("pg_restore") + " " + strings.Join(flags, " ")
	script := strings.NewReplacer("pg_restore", `"$0"`, "FILE", `"$1"`).Replace(command)
	p.utility("sh", "-c", script, dump.pgRestore, dump.path)
}

// utility runs a program with the variables of the commands.
func (p *production) utility(path string, args ...string) {
	p.t.Helper()
	program := exec.CommandContext(p.t.Context(), path, args...)
	program.Env = append(program.Environ(), p.env...)
	if output, err := program.CombinedOutput(); err != nil {
		p.t.Fatalf("%s: %v\n%s", program, err, output)
	}
}

// restoresBackup follows the steps of the page that every restore needs.
func (p *production) restoresBackup(restore func(), rolledBack bool) {
	p.t.Helper()
	p.beginRestore(restore)
	p.finishRestore(aftermath{rolledBack: rolledBack})
}

// beginRestore is steps 1 to 3, of which restore is the second.
func (p *production) beginRestore(restore func()) {
	p.t.Helper()
	p.open("maintenance.md", "Restore a backup")
	p.stopRelays()
	p.stopWriters()
	p.outlastDuplicateWindow()
	restore()
	p.listsRolledBack()
}

// finishRestore is steps 7 and 8.
func (p *production) finishRestore(want aftermath) {
	p.t.Helper()
	p.repairs(p.quoted("relay repair"))
	p.startRelays()
	p.startWriters()
	p.judge(want)
}

// listsRolledBack checks that the page's commands print exactly the events whose orders the database has lost.
func (p *production) listsRolledBack() {
	p.t.Helper()
	_, output := p.run(p.quoted("relay repair --dry-run"))
	var listed string
	if command := regexp.MustCompile(`relay tail [^"\n]*`).FindString(output); command != "" {
		listed = p.succeeds(command + " --body")
	}

	kept := p.column(p.app, "SELECT id::text FROM orders")
	for _, order := range p.storedOrders() {
		if lost := !slices.Contains(kept, order.ID); lost != strings.Contains(listed, order.ID) {
			p.t.Fatalf("order %s is lost: %t, which the list contradicts:\n%s", order.ID, lost, output)
		}
	}
}
