package manual

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/reference"
)

// The guide's example leaves its JetStream consumer and its table behind, under the names that the next page uses.
func TestDevelopersPathEndsInAnEffect(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	page := reference.ManualPage(t, "python-typescript.md")
	name := regexp.MustCompile("name your service `(.+?)`").FindStringSubmatch(page)[1]
	for file, words := range map[string]string{"shipping.py": "from relay_inbox import", "shipping.mts": `from "relay-inbox"`} {
		t.Run(file, func(t *testing.T) {
			t.Parallel()
			source := strings.Replace(reference.BlockWith(t, page, words), `"shipping"`, `"`+name+`"`, 1)
			program := readersProgram(t, file, source)
			g := newGuide(t, sandbox.PG(t).Major())
			g.shows("relay setup", 0)
			defer g.startRelay(g.next("relay run"))()
			g.shows("psql", 0)
			t.Run("the guide's example runs, and is stopped", func(t *testing.T) {
				trial := *g
				trial.t = t
				trial.startShipping()
				trial.await("count(*) = 1 FROM shipments")
			})

			producing := reference.ManualPage(t, "producing.md")
			for _, statements := range []string{
				reference.BlockWith(t, producing, "CREATE TABLE orders"),
				reference.BlockWith(t, producing, "INSERT INTO outbox"),
				reference.BlockWith(t, page, "CREATE TABLE shipments"),
			} {
				_, err := g.pool.Exec(t.Context(), statements)
				g.must(err)
			}
			program.Env = g.env
			program.Stderr = t.Output()
			service, err := sandbox.StartProcess(t.Context(), program)
			g.must(err)
			defer service.Close()
			g.await("count(*) = 2 AND count(DISTINCT order_id) = 2 FROM shipments")
		})
	}
}

// readersProgram saves a program of the manual beside its package, and returns how to run it.
func readersProgram(t *testing.T, file, source string) sandbox.ProcessConfig {
	t.Helper()
	path := filepath.Join(t.TempDir(), file)
	if err := os.WriteFile(path, []byte(source), 0o600); err != nil {
		t.Fatal(err)
	}
	if filepath.Ext(file) == ".py" {
		return sandbox.ProcessConfig{Path: sandbox.Python(t), Args: []string{file}, Dir: sandbox.CopyPython(t, path)}
	}
	compiled := strings.TrimSuffix(file, ".mts") + ".mjs"
	return sandbox.ProcessConfig{Path: "node", Args: []string{compiled}, Dir: sandbox.CompileTypeScript(t, path)}
}
