package app

import (
	"strings"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// result is the exit code and the output of a command.
type result struct {
	code           int
	stdout, stderr string
}

// nowhere names servers at which nothing listens, for commands that require their addresses.
var nowhere = []string{"DATABASE_URL=postgres://u@127.0.0.1:1/x", "NATS_URL=nats://127.0.0.1:1"}

// relay runs a command that ends before it connects, with a help text or a usage error. words are split at blanks,
// and args follow as they are. A test of any other command belongs in test/commands, which checks the printed advice.
func relay(t *testing.T, environ []string, words string, args ...string) result {
	t.Helper()
	var stdout, stderr strings.Builder
	line := append(strings.Fields("relay "+words), args...)
	code := Run(t.Context(), line, &stdout, &stderr, environ)
	return result{code, stdout.String(), stderr.String()}
}
