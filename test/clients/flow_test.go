package clients

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
)

// The packages are installed already, so these functions stand in for the commands that would download them.
const withoutDownloads = `pip() { :; }; npm() { :; }; npx() { "$RELAY_TEST_NODE_MODULES"/.bin/"$@"; }
	export CHECKPOINT_DISABLE=1
	`

func TestFlowWithPytest(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	// The launcher of a virtual environment that was moved names an interpreter that is gone.
	commands := strings.Replace(developmentBlock(t, "with-relay.sh pytest"), "with-relay.sh pytest",
		`with-relay.sh "`+sandbox.Python(t)+`" -m pytest`, 1)
	playFlow(t, sandbox.CopyPython(t), commands, "1 passed")
}

// Each TestClient has its own event loop, and a connection of asyncpg works only in the loop that has opened it.
func TestTwoFlowTestsWithAsyncpg(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	o := newOperator(t, python(t, integrations+"flow_test.py", integrations+"shipping_fastapi.py",
		integrations+"shipping_sqlalchemy.py", integrations+"ordering_sqlalchemy.py"))
	dir := filepath.Dir(o.service.script)
	ordering := filepath.Join(dir, "ordering_sqlalchemy.py")
	before, after, found := strings.Cut(read(t, ordering), "create_async_engine(url)")
	if !found {
		t.Fatal("the example creates its engine in another way")
	}
	save(t, ordering, before+`create_async_engine(url.set(drivername="postgresql+asyncpg", query={}))`+after)
	save(t, o.service.script, read(t, o.service.script)+"\ntest_another_order = test_an_order_is_shipped\n")
	output := harness.Execute(t, dir, "env", "WITH_RELAY=1", "DATABASE_URL="+o.Database,
		"NATS_URL=nats://shipping:secret@"+o.NATSProxy.Addr(), o.service.interpreter, "-m", "pytest", "flow_test.py")
	harness.Says(t, "pytest", output, "2 passed")
}

func TestFlowWithNodeTest(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	commands := frameworksBlock(t, "prisma generate") + "\n" + developmentBlock(t, "with-relay.sh node")
	playFlow(t, installTarball(t), commands, "pass 1")
}

func developmentBlock(t *testing.T, words string) string {
	t.Helper()
	return reference.BlockWith(t, reference.ManualPage(t, "development.md"), words)
}

// playFlow pastes the commands of "In CI" in a folder beside a clone. The test runs twice on the same servers, so that
// its fixture also drops tables under a relay that has delivered. The script must then pass a failure's exit code on.
func playFlow(t *testing.T, dir, commands, passed string) {
	t.Helper()
	skipWithoutInstalledPostgres(t)
	clone, err := filepath.Abs(root)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(clone, filepath.Join(dir, "..", "relay")); err != nil {
		t.Fatal(err)
	}
	const (
		twiceAndFail = `sh with-relay.sh sh -ec '"$@"; "$@"; echo "$DATABASE_URL"; exit 7' - `
		showExitCode = `trap 'echo "exit code $?"; exit 0' EXIT; `
	)
	commands = strings.Replace(commands, "sh with-relay.sh ", twiceAndFail, 1)
	path := pathWithout(t, "relay", "nats-server") // an installed one is not the working tree's
	output := harness.Execute(t, dir, "env", "PATH="+path, "bash", "-ec", showExitCode+withoutDownloads+commands)
	harness.Says(t, "the script", output, "exit code 7")
	if harness.Lines(output, passed) != 2 {
		t.Fatalf("want %q twice:\n%s", passed, output)
	}
	_, servers, _ := strings.Cut(output, "?host=")
	servers, _, _ = strings.Cut(servers, "\n")
	if _, err := os.Stat(servers); servers == "" || err == nil {
		t.Errorf("the script has left its servers' folder %q", servers)
	}
}
