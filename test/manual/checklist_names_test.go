package manual

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
)

// Two producers paste the checklist on the same servers, each with its own names. The second has partitions.
// Both then go on to docs/deploying.md and to the examples in other languages, which saves those a cluster of their own.
func TestChecklistWithOwnNames(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	site := newTLSSite(t, sandbox.PG(t).Major())
	booking := site.newTeam("booking")
	booking.setUp(false)
	billing := site.newTeam("billing")
	billing.setUp(true)
	for _, m := range []*team{booking, billing} {
		m.emit()
		m.awaitHandled()
		m.check()
		m.repeatSteps()
		m.loseSlot()
	}
	booking.prune()
	booking.failLastGrant()

	booking.moveToKubernetes()
	billing.moveToSystemd()
	t.Run("python", func(t *testing.T) { booking.within(t).runExamples("Python", pythonExamples(t)) })
	t.Run("typescript", func(t *testing.T) { billing.within(t).runExamples("TypeScript", typescriptExamples(t)) })
}

// failLastGrant shows that the owner changes only together with the grants. An application that has owned the table
// could otherwise no longer insert.
func (m *team) failLastGrant() {
	m.t.Helper()
	m.execAt(m.pg.URL(m.names["DATABASE"]), m.fill(`ALTER TABLE "$SCHEMA".$TABLE ADD COLUMN number bigserial`),
		m.fill(`ALTER TABLE "$SCHEMA".$TABLE OWNER TO "$APP_ROLE"`))
	m.sql("administrator", "postgres", `GRANT "$APP_ROLE" TO CURRENT_USER`)
	_, err := m.try(m.logins, "APP_ROLE=misspelt", m.pageBlock("OWNER TO"))
	harness.Says(m.t, "the block", fmt.Sprint(err), `role "misspelt" does not exist`)
	m.emit()
	m.paste(m.logins, m.pageBlock("OWNER TO"))
	m.emit()
	m.awaitHandled()
}

// check starts the watcher, and takes step 8.
func (m *team) check() {
	m.t.Helper()
	m.awaitLog(m.start(m.asRelay(), "relay inbox watch"), "checked: no effect is lost")
	m.takeStep8()
	harness.Says(m.t, "verify", m.paste(m.asRelay(), `relay verify --inbox-url "$CONSUMER_DATABASE_URL"`), "1  handled")
}

// takeStep8 expects no warning, so the leader must have the checklist's flags.
func (m *team) takeStep8() {
	m.t.Helper()
	harness.Says(m.t, "step 8", m.paste(m.asRelay(), m.pageBlock("relay doctor")), " ok: the relay can run\n")
}

// repeatSteps pastes the blocks again after step 5's variables. An insert is open, so none may need to lock the table.
func (m *team) repeatSteps() {
	m.t.Helper()
	writer := sandbox.Connect(m.t, m.login("$APP_ROLE", "$DATABASE"))
	_, err := writer.Exec(m.t.Context(), "BEGIN; "+m.fill(teamInsert))
	m.must(err)
	for _, words := range []string{"permissions:", "relay setup", "GRANT pg_monitor", "OWNER TO", "relay outbox ddl"} {
		output := m.paste(m.asRelay(), "DELIVERY_PASSWORD=other", "{", m.pageBlock(words), "} 2>&1")
		if strings.Contains(output, "a superuser must") {
			m.t.Errorf("the block asks again for what is done:\n%s", output)
		}
	}
	_, err = writer.Exec(m.t.Context(), "COMMIT")
	m.must(err)
	m.emitted++
	m.awaitHandled()
}

// fixture.InvalidateSlot commits an event that only the automatic repair can send.
func (m *team) loseSlot() {
	m.t.Helper()
	m.stopRelays()
	m.dropSlot()
	m.emit()
	m.startRelays()
	m.awaitHandled()
}

// prune deletes a delivered row that is older than the page's retention, with relay's own role.
func (m *team) prune() {
	m.t.Helper()
	m.sql("$APP_ROLE", "$DATABASE",
		`INSERT INTO $TABLE (topic, payload, created_at) VALUES ('order.placed', '{}', now() - interval '4 days')`)
	m.emitted++
	m.awaitHandled()
	conn := sandbox.Connect(m.t, m.login("administrator", "$DATABASE"))
	sandbox.WaitFor(m.t, harness.Limit, "only the old row is deleted", func() (bool, error) {
		m.paste(m.asRelay(), "relay outbox prune --older-than 72h")
		var rows int
		err := conn.QueryRow(m.t.Context(), m.fill(`SELECT count(*) FROM "$SCHEMA".$TABLE`)).Scan(&rows)
		return rows == m.emitted-1, err
	})
}

// A block that lacks one of its names starts no program and writes no file. The shell is interactive, as a reader's
// is, because only such a shell goes on after the error.
func TestChecklistStopsAtAnUnsetName(t *testing.T) {
	t.Parallel()
	_, steps, _ := strings.Cut(reference.ManualPage(t, "production.md"), "\n## 1. ")
	use := regexp.MustCompile(`[^\\]\$\{?([A-Z_]+)`)
	tried := 0
	for _, block := range reference.Blocks(steps) {
		var names []string
		for _, m := range use.FindAllStringSubmatch(block.Text, -1) {
			names = append(names, m[1])
		}
		names = slices.Compact(slices.Sorted(slices.Values(names)))
		for _, unset := range names {
			tried++
			shell := exec.CommandContext(t.Context(), "bash", "--norc", "--noediting", "-i")
			shell.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // or it would take the terminal of go test
			shell.Dir = t.TempDir()
			shell.Env = []string{"PATH=" + os.Getenv("PATH"), "HISTFILE=/dev/null"}
			// The DDL's command only prints, and the shell runs it while it expands the block.
			shell.Stdin = strings.NewReader(fmt.Sprintf(`psql() { : >ran; }; relay() { [ "$2" = ddl ] || : >ran; }
				%s=x; unset %s`+"\n%s\n"+`[ -z "$DATABASE_URL" ] || : >exported`+"\n",
				strings.Join(names, "=x "), unset, block.Text))
			output, err := shell.CombinedOutput()
			files, _ := filepath.Glob(filepath.Join(shell.Dir, "*"))
			if err != nil || len(files) > 0 || !strings.Contains(string(output), unset+": parameter") {
				t.Errorf("without %s, a block leaves %v (%v):\n%s", unset, files, err, output)
			}
		}
	}
	if tried == 0 {
		t.Error("no block uses a name")
	}
}

// Every later command in the terminal would inherit a login or another variable of relay from the file.
func TestChecklistsNamesSetOnlyTheSlot(t *testing.T) {
	t.Parallel()
	leaks := regexp.MustCompile(`^RELAY_|^PG|^NATS_USER|_URL$|PASSWORD`)
	for name := range reference.ChecklistNames(t, reference.ManualPage(t, "production.md")) {
		if name != "RELAY_SLOT" && leaks.MatchString(name) {
			t.Errorf("the file of names sets %s", name)
		}
	}
}
