package releases

import (
	"archive/zip"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// Source is the folder of one version of the module.
type Source string

// WorkingTree is the present version, seen from a package directly below test.
const WorkingTree Source = "../.."

// Unpack returns the source of a release. Without the release in the clone the test is skipped, but not in CI.
func (r Release) Unpack(t testing.TB) Source {
	t.Helper()
	folder := filepath.Join(t.TempDir(), "source")
	git := exec.CommandContext(t.Context(), "git", "archive", "--format=zip", "--output="+folder+".zip", r.Commit, ":!test")
	git.Dir = string(WorkingTree)
	if out, err := git.CombinedOutput(); err != nil {
		end := t.Skipf
		if os.Getenv("CI") == "true" {
			end = t.Fatalf
		}
		end("release %s needs a clone with history (git fetch --unshallow --tags): %v\n%s", r.Version, err, out)
	}
	archive, err := zip.OpenReader(folder + ".zip")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = archive.Close() }()
	if err := os.CopyFS(folder, archive); err != nil {
		t.Fatal(err)
	}
	return Source(folder)
}

// BuildRelay compiles the relay command, and returns its path.
func (s Source) BuildRelay(t testing.TB) string {
	t.Helper()
	return build(t, string(s), "relay")
}

// BuildService compiles a program in the calling package's testdata against this version, and returns its path.
func (s Source) BuildService(t testing.TB, name string, flags ...string) string {
	t.Helper()
	folder := filepath.Join("testdata", name)
	if s == WorkingTree {
		return build(t, folder, name, flags...)
	}
	copied := filepath.Join(string(s), folder)
	if err := os.CopyFS(copied, os.DirFS(folder)); err != nil {
		t.Fatal(err)
	}
	return build(t, copied, name, flags...)
}

// build compiles the program in a folder. Each run unpacks a release into another folder, and only -trimpath keeps that
// folder out of the keys of Go's cache.
func build(t testing.TB, folder, name string, flags ...string) string {
	t.Helper()
	program := filepath.Join(t.TempDir(), name)
	args := append([]string{"build", "-trimpath", "-ldflags=-s", "-o", program}, flags...)
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Dir = folder
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s in %s: %v\n%s", cmd, folder, err, out)
	}
	return program
}
