package clients

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Run(m)) }

// program is an interpreter and a script.
type program struct{ interpreter, script string }

func python(t testing.TB, files ...string) program {
	t.Helper()
	return program{sandbox.Python(t), filepath.Join(sandbox.CopyPython(t, files...), filepath.Base(files[0]))}
}

func typescript(t testing.TB, files ...string) program {
	t.Helper()
	script := strings.TrimSuffix(filepath.Base(files[0]), ".mts") + ".mjs"
	return program{"node", filepath.Join(sandbox.CompileTypeScript(t, files...), script)}
}

func TestPython(t *testing.T) {
	t.Parallel()
	defer announceSkip(t, "Python", sandbox.PythonEnv)
	runSuite(t, python(t, "testdata/service.py"))
}

func TestTypeScript(t *testing.T) {
	t.Parallel()
	defer announceSkip(t, "TypeScript", sandbox.NodeModulesEnv)
	runSuite(t, typescript(t, "testdata/service.mts"))
}

// announceSkip writes to the terminal, because go test ./... hides the output of a package that passes.
func announceSkip(t *testing.T, language, variable string) {
	if !t.Skipped() {
		return
	}
	terminal, err := os.OpenFile("/dev/tty", os.O_WRONLY, 0)
	if err != nil {
		return // -v and -json still show the skip
	}
	defer terminal.Close()
	_, _ = fmt.Fprintf(terminal, "skipped: the tests of %s, which need %s (see CONTRIBUTING.md)\n", language, variable)
}

func runSuite(t *testing.T, service program) {
	for name, play := range map[string]func(*site){
		"order and duplicates":       orderAndDuplicates,
		"mistakes":                   mistakes,
		"mistakes behind PgBouncer":  mistakesBehindPgBouncer,
		"attempts":                   attempts,
		"default attempts":           defaultAttempts,
		"timeouts":                   timeouts,
		"odd messages":               oddMessages,
		"dead letter comes again":    deadLetterComesAgain,
		"commands of relay":          commandsOfRelay,
		"frozen replica":             frozenReplica,
		"hung replica":               hungReplica,
		"kill before the commit":     killBeforeCommit,
		"kill after the commit":      killAfterCommit,
		"asynchronous commits":       asynchronousCommits,
		"read-only database":         readOnlyDatabase,
		"failover":                   failover,
		"deleted consumer":           deletedConsumer,
		"interrupted commit":         interruptedCommit,
		"stop":                       stopFinishesTheEvent,
		"stop without servers":       stopWithoutServers,
		"new subject":                newSubject,
		"start time":                 func(s *site) { startTime(s, placed) },
		"start time of two subjects": func(s *site) { startTime(s, placed+" "+cancelled) },
		"wrong arguments":            wrongArguments,
		"wrong tables":               wrongTables,
		"wrong consumers":            wrongConsumers,
		"table in a later schema":    tableInALaterSchema,
		"registration":               registration,
		"prune":                      pruneWaitsForARepairsCopy,
		"prune too early":            pruneTooEarly,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sandbox.LongExcept(t, "order and duplicates", "kill before the commit")
			play(newSite(t, service))
		})
	}
}
