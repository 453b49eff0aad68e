package clients

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
)

const root = "../../"

func read(t testing.TB, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestPackagesHaveRelaysTablesLicenceAndVersion(t *testing.T) {
	t.Parallel()
	ddl := strings.TrimSpace(inbox.DDL())
	if strings.TrimSpace(read(t, root+"clients/python/src/relay_inbox/inbox.sql")) != ddl {
		t.Error("the tables differ: go run . outbox ddl --inbox > clients/python/src/relay_inbox/inbox.sql")
	}
	if !strings.Contains(read(t, root+"clients/typescript/src/ddl.ts"), "String.raw`\n"+ddl+"\n`") {
		t.Error("the tables differ: paste the output of go run . outbox ddl --inbox into clients/typescript/src/ddl.ts")
	}
	version := regexp.MustCompile(`(?m)^## ([0-9.]+)`).FindStringSubmatch(read(t, root+"CHANGELOG.md"))[1]
	harness.Says(t, "pyproject.toml", read(t, root+"clients/python/pyproject.toml"), `version = "`+version+`"`)
	harness.Says(t, "package.json", read(t, root+"clients/typescript/package.json"), `"version": "`+version+`"`)
	for _, file := range []string{"python/LICENSE", "typescript/LICENSE"} {
		if read(t, root+"clients/"+file) != read(t, root+"LICENSE") {
			t.Errorf("clients/%s differs from relay's", file)
		}
	}
}

// saveBlock writes a program of docs/python-typescript.md to a file.
func saveBlock(t *testing.T, words, path string) {
	t.Helper()
	save(t, path, reference.BlockWith(t, reference.ManualPage(t, "python-typescript.md"), words))
}

func save(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// pip builds the wheel and installs it outside the checkout. The dependencies are there, so it needs no network.
func TestManualsProgramRunsOnTheWheel(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	interpreter := sandbox.Python(t)
	dir := t.TempDir()
	harness.Execute(t, root, interpreter, "-m", "pip", "install", "--no-index", "--no-deps", "--no-build-isolation",
		"--target", dir, "./clients/python")
	read(t, filepath.Join(dir, "relay_inbox", "py.typed"))
	script := filepath.Join(dir, "shipping.py")
	saveBlock(t, "from relay_inbox import", script)
	shipsOnce(newSite(t, program{interpreter: interpreter, script: script}))
}

func TestManualsProgramRunsOnTheTarball(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	dir := installTarball(t)
	saveBlock(t, `from "relay-inbox"`, filepath.Join(dir, "shipping.mts"))
	nodeTool(t, dir, "tsc", "--module", "nodenext", "shipping.mts")
	shipsOnce(newSite(t, program{interpreter: "node", script: filepath.Join(dir, "shipping.mjs")}))
}

// installTarball returns a new folder that has the package as npm packs it.
func installTarball(t *testing.T) string {
	t.Helper()
	source := sandbox.NodeFolder(t)
	sandbox.CopyTypeScriptClient(t, source)
	dir := sandbox.NodeFolder(t)
	harness.Execute(t, dir, "npm", "pack", "--offline", "--no-update-notifier", source)
	harness.Execute(t, dir, "sh", "-ec", `tar -xzf relay-inbox-*.tgz; mkdir node_modules; mv package node_modules/relay-inbox`)
	return dir
}

const createShipments = `CREATE TABLE shipments (order_id uuid, n serial)`

// shipsOnce lets the commit of an event's claim fail once. A write outside that transaction would then happen twice.
func shipsOnce(s *site, env ...string) {
	s.T.Helper()
	s.Exec(createShipments)
	s.replica(env...)
	s.awaitIdle()
	s.Exec(`CREATE SEQUENCE commits;
		CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN ASSERT nextval('commits') <> 2; RETURN NULL; END$$;
		CREATE CONSTRAINT TRIGGER refuse AFTER INSERT ON processed_events INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION refuse()`)
	ids := fixture.EventIDs(1, 3)
	for _, id := range append(ids, ids[0]) {
		s.publishMsg(order(id))
	}
	s.awaitIdle()
	s.expectRows(`SELECT order_id::text FROM shipments ORDER BY n`, ids...)
	s.expectRows(`SELECT last_value::text FROM commits`, "4")
}

// order returns the event of an order, which has the order's id.
func order(id string) *nats.Msg {
	m := event(id)
	m.Data = fmt.Appendf(nil, `{"id": %q}`, id)
	return m
}
