package manual

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/reference"
)

// A reader in Python or TypeScript starts that language's consumer in the guide's step 4, and then goes on to produce.
func TestDevelopersPathEndsInAnEffect(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	page := reference.ManualPage(t, "python-typescript.md")
	for file, words := range map[string]string{"shipping.py": "from relay_inbox import", "shipping.mts": `from "relay-inbox"`} {
		t.Run(file, func(t *testing.T) {
			t.Parallel()
			program := readersProgram(t, file, reference.BlockWith(t, page, words))
			g := newGuide(t, sandbox.PG(t).Major())
			g.shows("relay setup", 0)
			defer g.startRelay(g.next("relay run"))()
			g.shows("psql", 0)
			g.run(reference.BlockWith(t, page, "CREATE TABLE shipments"))
			program.Env = g.env
			program.Stderr = t.Output()
			service, err := sandbox.StartProcess(t.Context(), program)
			g.must(err)
			defer service.Close()
			g.await("count(*) = 1 FROM shipments")
			g.comesToShow("relay verify", 0, "1  handled")

			producing := reference.ManualPage(t, "producing.md")
			for _, words := range []string{"CREATE TABLE orders", "INSERT INTO outbox"} {
				_, err := g.pool.Exec(t.Context(), reference.BlockWith(t, producing, words))
				g.must(err)
			}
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
