package manual

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/rig"
)

// terminal pastes the manual's commands into a real shell, in a folder of its own.
type terminal struct {
	*guide
	dir string
}

// newTerminal puts relay and some other programs into the shell's PATH.
func newTerminal(t *testing.T, programs ...string) *terminal {
	t.Helper()
	if _, err := exec.LookPath("psql"); err != nil {
		t.Fatalf("install psql (apt install postgresql-client, brew install libpq): %v", err)
	}
	s := &terminal{guide: &guide{t: t}, dir: t.TempDir()}
	self, err := os.Executable()
	s.must(err)
	bin := t.TempDir()
	script := fmt.Sprintf("#!/bin/sh\n%s=relay exec '%s' \"$@\"\n", rig.ChildEnv, self)
	s.must(os.WriteFile(filepath.Join(bin, "relay"), []byte(script), 0o700))
	for _, program := range programs {
		s.must(os.Symlink(program, filepath.Join(bin, filepath.Base(program))))
	}
	s.env = []string{"PATH=" + bin + ":" + os.Getenv("PATH")}
	return s
}

// try runs lines in one shell, which ends at the first command that fails.
func (s *terminal) try(lines ...string) (output string, err error) {
	script := strings.Join(lines, "\n")
	shell := exec.CommandContext(s.t.Context(), "sh", "-ec", script)
	shell.Dir = s.dir
	shell.Env = s.env
	printed, err := shell.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s\n%w:\n%s", script, err, printed)
	}
	return string(printed), nil
}

// paste runs lines that must succeed. psql exits with 0 after an error in a file, so the output counts, too.
func (s *terminal) paste(lines ...string) (output string) {
	s.t.Helper()
	output, err := s.try(lines...)
	s.must(err)
	s.t.Logf("$ %s\n%s", strings.Join(lines, "\n"), output)
	if strings.Contains(output, "ERROR") {
		s.t.Fatal("a command has printed an error")
	}
	return output
}

// launch starts a line of the form ". ./FILE && COMMAND". The command replaces the shell, so that signals reach it.
func (s *terminal) launch(line string) *sandbox.Process {
	s.t.Helper()
	process, err := sandbox.StartProcess(s.t.Context(), sandbox.ProcessConfig{
		Path: "sh", Args: []string{"-c", strings.Replace(line, "&& ", "&& exec ", 1)}, Dir: s.dir, Env: s.env,
	})
	s.must(err)
	s.t.Cleanup(func() {
		_ = process.Close()
		if s.t.Failed() {
			s.t.Logf("$ %s\n%s", line, process.Tail())
		}
	})
	return process
}

// interrupt stops a process as Ctrl-C does, and expects a clean end.
func (s *terminal) interrupt(process *sandbox.Process) {
	s.t.Helper()
	s.must(process.Signal(syscall.SIGINT))
	code, err := process.Wait(s.t.Context())
	s.must(err)
	if code != 0 {
		s.t.Fatalf("the process exits with %d:\n%s", code, process.Tail())
	}
}

func (s *terminal) readFile(name string) string {
	s.t.Helper()
	text, err := os.ReadFile(filepath.Join(s.dir, name))
	s.must(err)
	return string(text)
}

// edit replaces a text in a file, as the page tells its reader to do.
func (s *terminal) edit(name, old, replacement string) {
	s.t.Helper()
	text := s.readFile(name)
	if !strings.Contains(text, old) {
		s.t.Fatalf("%s has no %q", name, old)
	}
	s.writeFile(name, strings.ReplaceAll(text, old, replacement))
}

func (s *terminal) writeFile(name, text string) {
	s.t.Helper()
	s.must(os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600))
}

func (s *terminal) freeAddr() string {
	s.t.Helper()
	addr, err := sandbox.FreeAddr(s.t.Context())
	s.must(err)
	return addr
}
