package monitor

import (
	"fmt"
	"testing"

	"github.com/relay/relay/stream"
)

func TestFullness(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		discard           string
		maxBytes, maxMsgs int64
		want              string
	}{
		"no limit":                  {"new", -1, -1, "NaN"},
		"a limit on bytes":          {"new", 1000, -1, "0.8"},
		"a limit on messages":       {"new", -1, 20, "0.5"},
		"the bytes run out first":   {"new", 1000, 20, "0.8"},
		"the count runs out first":  {"new", 1000, 10, "1"},
		"old messages are replaced": {"old", 800, 10, "NaN"},
	} {
		s := stream.State{Bytes: 800, Messages: 10, Discard: c.discard, MaxBytes: c.maxBytes, MaxMsgs: c.maxMsgs}
		if got := fmt.Sprint(fullness(s)); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
