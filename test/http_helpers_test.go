package test

import (
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/rig"
)

// awaitPage waits until a route of the relay shows a text.
func (s *scene) awaitPage(route, text string) {
	s.t.Helper()
	address := regexp.MustCompile(`http://127\.0\.0\.1:\d+`).FindString(s.relay.Log())
	sandbox.WaitFor(s.t, harness.Limit, route+" shows "+text, func() (bool, error) {
		_, body, err := rig.Call(s.t.Context(), sandbox.Stretch(harness.Limit), http.MethodGet, address+route, "")
		s.must(err)
		return strings.Contains(body, text), nil
	})
}

var listens = regexp.MustCompile(`msg="health and metrics" url=(\S+)`)

// asks returns what asks a relay that listens, and has said where.
func asks(t *testing.T, said func() string) func(path string) (code int, text string) {
	t.Helper()
	var url []string
	sandbox.WaitFor(t, harness.Limit, "it listens", func() (bool, error) {
		url = listens.FindStringSubmatch(said())
		return url != nil, nil
	})
	return func(path string) (int, string) {
		t.Helper()
		code, text, err := rig.Call(t.Context(), sandbox.Stretch(harness.Limit), http.MethodGet, url[1]+path, "")
		if err != nil {
			t.Fatal(err)
		}
		return code, text
	}
}

func awaitMetric(t *testing.T, relay *harness.Relay, line string) {
	t.Helper()
	ask := asks(t, relay.Log)
	sandbox.WaitFor(t, harness.Limit, "the metrics have "+line, func() (bool, error) {
		_, metrics := ask("/metrics")
		return strings.Contains(metrics, "\n"+line+"\n"), nil
	})
}
