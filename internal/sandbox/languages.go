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
	RuntimesEnv    = "RELAY_TEST_RUNTIMES"
)

// clientsFolder has relay's packages in other languages, seen from a package such as test/clients.
const clientsFolder = "../../clients"

// Python returns an interpreter that has nats-py and psycopg. Without one it skips the test.
func Python(t testing.TB) string {
	t.Helper()
	interpreter := os.Getenv(PythonEnv)
	if interpreter == "" {
		t.Skipf("no packages for Python (%s names an interpreter that has them; .ci/run makes one)", PythonEnv)
	}
	return interpreter
}

// Runtimes returns further interpreters, whose files are named python3, node or bun. Without any it skips the test.
func Runtimes(t testing.TB) []string {
	t.Helper()
	interpreters := filepath.SplitList(os.Getenv(RuntimesEnv))
	if len(interpreters) == 0 {
		t.Skipf("no further interpreters (%s lists them as in PATH; a full run of .ci/run installs them)", RuntimesEnv)
	}
	return interpreters
}

// CopyPython copies files into a new folder, which it returns. They can import relay_inbox there.
func CopyPython(t testing.TB, files ...string) string {
	t.Helper()
	dir := CopyFiles(t, files...)
	if err := os.CopyFS(dir, os.DirFS(clientsFolder+"/python/src")); err != nil {
		t.Fatal(err)
	}
	return dir
}

// NodeModules returns the folder of the packages for Node.js. Without one it skips the test.
func NodeModules(t testing.TB) string {
	t.Helper()
	modules := os.Getenv(NodeModulesEnv)
	if modules == "" {
		t.Skipf("no packages for Node.js (%s names their folder; .ci/run makes one)", NodeModulesEnv)
	}
	return modules
}

// NodeFolder returns a new folder in which Node.js finds the [NodeModules], and which can have further ones of its own.
func NodeFolder(t testing.TB) string {
	t.Helper()
	parent := t.TempDir()
	if err := os.Symlink(NodeModules(t), filepath.Join(parent, "node_modules")); err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(parent, "service")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	return dir
}

// CopyTypeScriptClient copies the source of the package relay-inbox to a folder, without what a build has left there.
func CopyTypeScriptClient(t testing.TB, to string) {
	t.Helper()
	const from = clientsFolder + "/typescript/"
	if err := os.CopyFS(filepath.Join(to, "src"), os.DirFS(from+"src")); err != nil {
		t.Fatal(err)
	}
	copyFiles(t, to, from+"package.json", from+"tsconfig.json", from+"tsconfig.esm.json", from+"LICENSE", from+"README.md")
}

// CompileTypeScript copies files into a new folder, which it returns, and checks the types of the .mts files among them.
// The compiler also makes .mjs files of them, for a Node.js that does not run TypeScript yet, and refuses what a newer one
// could not run as it is. They can import relay-inbox, and the client of a .prisma file among the files.
// Without the packages it skips the test.
func CompileTypeScript(t testing.TB, files ...string) string {
	t.Helper()
	dir := NodeFolder(t)
	client := filepath.Join(dir, "node_modules", "relay-inbox")
	CopyTypeScriptClient(t, client)
	runTool(t, client, "tsc")
	runTool(t, client, "tsc", "--project", "tsconfig.esm.json")
	copyFiles(t, dir, files...)
	args := []string{
		"--strict", "--skipLibCheck", "--module", "nodenext", "--erasableSyntaxOnly", "--verbatimModuleSyntax",
		"--rewriteRelativeImportExtensions",
	}
	for _, file := range files {
		switch filepath.Ext(file) {
		case ".mts":
			args = append(args, filepath.Base(file))
		case ".prisma":
			runTool(t, dir, "prisma", "generate", "--schema", filepath.Base(file))
		}
	}
	runTool(t, dir, "tsc", args...)
	return dir
}

func runTool(t testing.TB, dir, name string, args ...string) {
	t.Helper()
	tool := exec.CommandContext(t.Context(), filepath.Join(NodeModules(t), ".bin", name), args...)
	tool.Dir = dir
	// Prisma would report its use, and download an engine that only its migrations need.
	tool.Env = append(tool.Environ(), "CHECKPOINT_DISABLE=1", "PRISMA_SCHEMA_ENGINE_BINARY=/usr/bin/true")
	if out, err := tool.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", name, err, out)
	}
}

// CopyFiles copies files into a new folder, which it returns.
func CopyFiles(t testing.TB, files ...string) string {
	t.Helper()
	dir := t.TempDir()
	copyFiles(t, dir, files...)
	return dir
}

func copyFiles(t testing.TB, dir string, files ...string) {
	t.Helper()
	for _, file := range files {
		content, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, filepath.Base(file)), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}
