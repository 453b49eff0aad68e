package sandbox

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// The variables that say where the packages of the examples in other languages are.
const (
	PythonEnv      = "RELAY_TEST_PYTHON"
	NodeModulesEnv = "RELAY_TEST_NODE_MODULES"
)

// Python returns an interpreter that has nats-py and psycopg. Without one it skips the test.
func Python(t testing.TB) string {
	t.Helper()
	if interpreter := os.Getenv(PythonEnv); interpreter != "" {
		return interpreter
	}
	if err := exec.CommandContext(t.Context(), "python3", "-c", "import nats, psycopg").Run(); err != nil {
		t.Skipf("no python3 with nats-py and psycopg (%s names one): %v", PythonEnv, err)
	}
	return "python3"
}

// CompileTypeScript copies files into a new folder, which it returns, and checks the types of the .mts files among them.
// The compiler also makes .mjs files of them, for a Node.js that does not run TypeScript yet, and refuses what a newer one
// could not run as it is. Without the packages it skips the test.
func CompileTypeScript(t testing.TB, files ...string) string {
	t.Helper()
	modules := os.Getenv(NodeModulesEnv)
	if modules == "" {
		t.Skipf("no packages for Node.js (%s names their folder; .ci/run makes one)", NodeModulesEnv)
	}
	dir := CopyFiles(t, files...)
	// Node.js looks for packages beside the program.
	if err := os.Symlink(modules, filepath.Join(dir, "node_modules")); err != nil {
		t.Fatal(err)
	}
	args := []string{"--strict", "--module", "nodenext", "--erasableSyntaxOnly", "--verbatimModuleSyntax"}
	for _, file := range files {
		if filepath.Ext(file) == ".mts" {
			args = append(args, filepath.Base(file))
		}
	}
	compiler := exec.CommandContext(t.Context(), filepath.Join(modules, ".bin", "tsc"), args...)
	compiler.Dir = dir
	if out, err := compiler.CombinedOutput(); err != nil {
		t.Fatalf("tsc: %v\n%s", err, out)
	}
	return dir
}

// CopyFiles copies files into a new folder, which it returns.
func CopyFiles(t testing.TB, files ...string) string {
	t.Helper()
	dir := t.TempDir()
	for _, file := range files {
		content, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, filepath.Base(file)), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}
