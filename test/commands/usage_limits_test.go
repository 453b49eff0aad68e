package commands

import (
	"fmt"
	"strings"
	"testing"
)

func TestARefusalNamesItsLimit(t *testing.T) {
	t.Parallel()
	var query strings.Builder
	for i := range 300 {
		fmt.Fprintf(&query, "p%d=1&", i)
	}
	for flag, limit := range map[string]string{
		"--table=" + strings.Repeat("t", 64):                           "limit of 63",
		"--table=" + strings.Repeat("s", 64) + ".outbox":               "limit of 63",
		"--slot=" + strings.Repeat("s", 64):                            "{1,63}",
		"--publication=" + strings.Repeat("p", 64):                     "63 bytes",
		"--stream=" + strings.Repeat("S", 256):                         "255 bytes",
		"--database-url=postgres://u@h/d?" + query.String():            "limit of 256",
		"--database-url=postgres://u@h/d?" + query.String() + "x":      "limit of 256",
		"--database-url=postgres://u@h/d?" + strings.Repeat("x&", 300): "limit of 256",
	} {
		if got := relay(t, nowhere, "status", flag); got.code != exitUsage || !strings.Contains(got.stderr, limit) {
			t.Errorf("%.60s: want %q: %+v", flag, limit, got)
		}
	}
}
