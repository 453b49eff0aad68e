package harness

import (
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/rig"
)

// Listens matches the line of the log that has the URL of relay's HTTP listener.
var Listens = regexp.MustCompile(`msg="health and metrics" url=(\S+)`)

// Asks returns what asks a relay that listens, and has said where.
func Asks(t *testing.T, said func() string) func(path string) (code int, text string) {
	t.Helper()
	var url []string
	sandbox.WaitFor(t, Limit, "it listens", func() (bool, error) {
		url = Listens.FindStringSubmatch(said())
		return url != nil, nil
	})
	return func(path string) (int, string) {
		t.Helper()
		code, text, err := rig.Call(t.Context(), sandbox.Stretch(Limit), http.MethodGet, url[1]+path, "")
		if err != nil {
			t.Fatal(err)
		}
		return code, text
	}
}

// AwaitMetric waits until a relay's metrics have a line.
func AwaitMetric(t *testing.T, relay *Relay, line string) {
	t.Helper()
	ask := Asks(t, relay.Log)
	sandbox.WaitFor(t, Limit, "the metrics have "+line, func() (bool, error) {
		_, metrics := ask("/metrics")
		return strings.Contains(metrics, "\n"+line+"\n"), nil
	})
}
