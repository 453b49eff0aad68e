package harms

import (
	"strings"
	"testing"
)

func TestUnwarned(t *testing.T) {
	t.Parallel()
	const send = "    relay repair --where true --slot s"
	for output, want := range map[string]int{
		send:                                     1,
		"twice" + strings.Repeat("\n", 6) + send: 0,
		"twice" + strings.Repeat("\n", 7) + send: 1,
		send + "\ntwice":                         1,
		send + " --dry-run":                      0,
		send + "  # without --dry-run":           1,
		"  next: relay repair --slot s":          0,
		"    relay accept":                       1,
		"relay accept will:":                     0,
		"  try: relay slot drop --force":         1,

		"  next: relay inbox retry --all  # when the cause is fixed": 1,
		"  next: relay inbox retry --all  # later events":            0,
		"  twice\n  next: relay inbox redeliver --consumer c":        1,
		`level=WARN fix="relay accept" rows=1`:                       1,
		`"fix": "relay slot create\nrelay accept --only true",`:      1,
	} {
		if got := unwarned(output); len(got) != want {
			t.Errorf("%q has the unwarned lines %q, want %d", output, got, want)
		}
	}
}
