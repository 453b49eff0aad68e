package test

import (
	"archive/zip"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/test/harness"
)

// oldWorld has a table and a slot that an old version has made.
func oldWorld(t *testing.T, old string, stream func(*jetstream.StreamConfig)) *harness.World {
	t.Helper()
	w := harness.New(t, harness.Config{ProductionTimeouts: true, DDL: []string{}, NoSlot: true, Stream: stream})
	output(t, w, old, "outbox", "create")
	output(t, w, old, "slot", "create")
	return w
}

// output returns what a command of a version prints. "" is the present version.
func output(t *testing.T, w *harness.World, version string, command ...string) string {
	t.Helper()
	r := w.StartProgram(version, command...)
	if code := r.Exit(); code != 0 {
		t.Fatalf("%s: exit %d\n%s", strings.Join(command, " "), code, r.Log())
	}
	return r.Log()
}

// programs are the paths of relay and of testdata/service, built from one version.
type programs struct{ relay, service string }

func buildPrograms(t *testing.T, source string) programs {
	t.Helper()
	dir := t.TempDir()
	execute(t, source, "go", "build", "-ldflags=-s", "-o", dir, ".", "./test/testdata/service")
	return programs{filepath.Join(dir, "relay"), filepath.Join(dir, "service")}
}

func execute(t *testing.T, dir, name string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return string(out)
}

// sourceOf unpacks a release, with today's testdata/service. Without the release in the clone the test is skipped, but not
// in CI.
func sourceOf(t *testing.T, release string) string {
	t.Helper()
	source := filepath.Join(t.TempDir(), "source")
	git := exec.CommandContext(t.Context(), "git", "-C", "..", "archive", "--format=zip", "--output="+source+".zip", release, ":!test")
	if out, err := git.CombinedOutput(); err != nil {
		end := t.Skipf
		if os.Getenv("CI") == "true" {
			end = t.Fatalf
		}
		end("release %s needs a clone with history (git fetch --unshallow --tags): %v\n%s", release, err, out)
	}
	archive, err := zip.OpenReader(source + ".zip")
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	service := filepath.Join(source, "test/testdata/service")
	if err := errors.Join(os.CopyFS(source, archive), os.CopyFS(service, os.DirFS("testdata/service"))); err != nil {
		t.Fatal(err)
	}
	return source
}
