package compat

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// packageRecords returns the programs that use all that a release has added to the package of one language. Each fails,
// in the type checker or when it runs, if an export, an argument or a field has gone, or a default has changed.
func packageRecords(t *testing.T, extension string) []string {
	t.Helper()
	records, err := filepath.Glob("testdata/package_*" + extension)
	if len(records) == 0 {
		t.Fatalf("testdata has no record: %v", err)
	}
	return records
}

func TestPythonPackageOfReleases(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	python := sandbox.Python(t)
	records := packageRecords(t, ".py")
	dir := sandbox.CopyPython(t, records...)
	for _, record := range records {
		script := filepath.Base(record)
		harness.Execute(t, dir, python, script)
		harness.Execute(t, dir, python, "-m", "mypy", "--strict", "--follow-imports=silent", script)
	}
}

func TestTypeScriptPackageOfReleases(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	records := packageRecords(t, ".mts")
	dir := sandbox.CompileTypeScript(t, records...)
	for _, record := range records {
		harness.Execute(t, dir, "node", strings.TrimSuffix(filepath.Base(record), ".mts")+".mjs")
	}
}
