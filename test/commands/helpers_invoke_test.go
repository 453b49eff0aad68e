package commands

import (
	"bytes"
	"strings"
	"testing"

	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harms"
)

// The exit codes, as docs/reference/cli.md has them.
const (
	exitOK      = 0
	exitFailed  = 1
	exitUsage   = 2
	exitVerdict = 3
	exitPoison  = 4
	exitSlot    = 5
	exitTable   = 6
)

// result is what one invocation left behind.
type result struct {
	code           int
	stdout, stderr string
}

// relay runs the whole program in this process. args are split at blanks; more follow as they are. The test fails
// if the output has a risky command without its warning.
func relay(t *testing.T, environ []string, args string, more ...string) result {
	t.Helper()
	var stdout, stderr bytes.Buffer
	all := append(append([]string{"relay"}, strings.Fields(args)...), more...)
	code := app.Run(sandbox.Patient(t), all, &stdout, &stderr, environ)
	harms.Check(t, all[1:], code, stdout.String(), stderr.String())
	return result{code, stdout.String(), stderr.String()}
}

// nowhere is an environment in which a connection would fail at once, and show.
var nowhere = []string{"DATABASE_URL=postgres://u:s3cr3t@127.0.0.1:1/x?sslmode=disable", "NATS_URL=nats://u:s3cr3t@127.0.0.1:1"}

// shows fails the test unless the output has all the texts.
func shows(t *testing.T, got result, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(got.stdout+got.stderr, text) {
			t.Errorf("the output lacks %q:\n%s%s", text, got.stdout, got.stderr)
		}
	}
}

// omits fails the test if the output has any of the texts.
func omits(t *testing.T, got result, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if strings.Contains(got.stdout+got.stderr, text) {
			t.Errorf("the output has %q:\n%s%s", text, got.stdout, got.stderr)
		}
	}
}
