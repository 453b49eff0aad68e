package clients

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// A team that has the two binaries needs neither Go nor a clone, so both tools fail here. The script runs the command
// only once relay is delivering.
func TestScriptUsesTheBinariesOnThePath(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	skipWithoutInstalledPostgres(t)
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

func skipWithoutInstalledPostgres(t *testing.T) {
	t.Helper()
	if _, _, err := sandbox.FullPostgres(t.Context(), 0); err != nil {
		t.Skipf("the script needs an installed PostgreSQL: %v", err)
	}
	if _, err := exec.LookPath("pg_config"); err != nil {
		t.Skipf("the script cannot find PostgreSQL: %v", err)
	}
}

// pathWithout returns the PATH without the programs. A folder that has one of them can also have tools that a test
// needs, so it is replaced by a folder of links to its other files.
func pathWithout(t *testing.T, programs ...string) string {
	t.Helper()
	isHidden := func(file os.DirEntry) bool { return slices.Contains(programs, file.Name()) }
	folders := filepath.SplitList(os.Getenv("PATH"))
	for i, folder := range folders {
		files, err := os.ReadDir(folder)
		if err != nil || !slices.ContainsFunc(files, isHidden) { // a PATH can name folders that do not exist
			continue
		}
		folders[i] = t.TempDir()
		for _, file := range slices.DeleteFunc(files, isHidden) {
			if err := os.Symlink(filepath.Join(folder, file.Name()), filepath.Join(folders[i], file.Name())); err != nil {
				t.Fatal(err)
			}
		}
	}
	return strings.Join(folders, string(os.PathListSeparator))
}
