package clients

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// A team that has the two binaries needs neither Go nor a clone, so both tools fail here. The script runs the command
// only once relay is delivering.
func TestScriptUsesTheBinariesOnThePath(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	if _, _, err := sandbox.FullPostgres(t.Context(), 0); err != nil {
		t.Skipf("the script needs an installed PostgreSQL: %v", err)
	}
	if _, err := exec.LookPath("pg_config"); err != nil {
		t.Skipf("the script cannot find PostgreSQL: %v", err)
	}
	bin := t.TempDir()
	harness.Execute(t, root, "env", "GOBIN="+bin, "go", "install", ".", "github.com/nats-io/nats-server/v2")
	for _, tool := range []string{"go", "git"} {
		failure := "#!/bin/sh\necho the script has called " + tool + "\nexit 1\n"
		if err := os.WriteFile(filepath.Join(bin, tool), []byte(failure), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	dir := sandbox.CopyFiles(t, integrations+"with-relay.sh")
	output := harness.Execute(t, dir, "env", "PATH="+bin+":"+os.Getenv("PATH"),
		"sh", "with-relay.sh", "sh", "-ec", "command -v relay; command -v nats-server; relay verify")
	harness.Says(t, "the script", output, bin+"/relay\n"+bin+"/nats-server\n", "BALANCED")
}
