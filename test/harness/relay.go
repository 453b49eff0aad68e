package harness

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/rig"
)

// Relay is a relay process.
type Relay struct {
	*sandbox.Process
	t   testing.TB
	log string // path
}

// Start runs `relay run` in a process of its own, which is killed at the end of the test.
func (w *World) Start(flags ...string) *Relay {
	w.t.Helper()
	return w.StartCommand(append([]string{"run", "--log-level=debug", "--listen="}, flags...)...)
}

// StartCommand starts a relay command that runs until it is stopped. Its log is its whole output.
func (w *World) StartCommand(command ...string) *Relay {
	w.t.Helper()
	return w.StartProgram("", command...)
}

// StartProgram is like StartCommand, with the relay of another version at path. "" is the present one.
func (w *World) StartProgram(path string, command ...string) *Relay {
	w.t.Helper()
	log, err := os.Create(filepath.Join(w.t.TempDir(), "log"))
	if err != nil {
		w.t.Fatal(err)
	}
	defer func() { _ = log.Close() }()
	p, err := rig.Relay{Path: path, Env: w.env, Limits: w.Limits}.Start(w.t.Context(), log, w.Args(command...)...)
	if err != nil {
		w.t.Fatal(err)
	}
	r := &Relay{Process: p, t: w.t, log: log.Name()}
	w.t.Cleanup(func() {
		_ = p.Close()
		output := r.Log()
		if w.t.Failed() {
			w.t.Logf("relay %d:\n%s", p.PID(), lastLines(output, 200))
		}
		if strings.Contains(output, "goroutine ") || strings.Contains(output, "DATA RACE") {
			w.t.Errorf("relay %d printed a stack trace:\n%s", p.PID(), output)
		}
		if strings.Contains(output, w.password) {
			w.t.Errorf("relay %d showed the password", p.PID())
		}
	})
	return r
}

// Log returns the relay's output so far.
func (r *Relay) Log() string {
	output, err := os.ReadFile(r.log)
	if err != nil {
		r.t.Error(err)
	}
	return string(output)
}

// WaitLog waits until the relay has printed a text.
func (r *Relay) WaitLog(text string) {
	r.t.Helper()
	sandbox.WaitFor(r.t, Limit, "relay prints "+text, func() (bool, error) { return strings.Contains(r.Log(), text), nil })
}

// Stop sends SIGINT, and returns the exit code once the relay and its walsender have gone, so that the slot is free.
// Behind a frozen proxy the walsender stays: such a test calls Signal and Exit instead.
func (r *Relay) Stop() int {
	r.t.Helper()
	return r.stopBy(os.Interrupt)
}

// Terminate is Stop with SIGTERM.
func (r *Relay) Terminate() int {
	r.t.Helper()
	return r.stopBy(syscall.SIGTERM)
}

func (r *Relay) stopBy(signal os.Signal) int {
	r.t.Helper()
	if err := r.Signal(signal); err != nil {
		r.t.Fatal(err)
	}
	code := r.Exit()
	r.waitForWalsender()
	return code
}

// walsenderPID matches the field of the log line "leading", in text and in JSON.
var walsenderPID = regexp.MustCompile(`walsender_pid"?[=:](\d+)`)

// waitForWalsender waits for the end of the relay's last walsender, if it has ever led. It asks the system, because
// the test may have stopped the server, or given the relay another one.
func (r *Relay) waitForWalsender() {
	r.t.Helper()
	sessions := walsenderPID.FindAllStringSubmatch(r.Log(), -1)
	if len(sessions) == 0 {
		return
	}
	pid, err := strconv.Atoi(sessions[len(sessions)-1][1])
	if err != nil {
		r.t.Fatal(err)
	}
	sandbox.WaitFor(r.t, Limit, "the relay's walsender ends", func() (bool, error) {
		return errors.Is(syscall.Kill(pid, 0), syscall.ESRCH), nil
	})
}

// Exit waits for the relay's end and returns its exit code.
func (r *Relay) Exit() int {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), sandbox.Stretch(Limit))
	defer cancel()
	code, err := r.Wait(ctx)
	if err != nil {
		r.t.Fatalf("relay did not exit: %v", err)
	}
	return code
}

// Crash kills the relay with SIGKILL and waits for its end.
func (r *Relay) Crash() {
	r.t.Helper()
	if err := r.Kill(); err != nil {
		r.t.Fatal(err)
	}
}

func lastLines(s string, n int) string {
	lines := strings.Split(s, "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}
