package human

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func TestSpan(t *testing.T) {
	t.Parallel()
	got := []string{}
	for _, d := range []time.Duration{
		-time.Second, 0, 400 * time.Millisecond, 42 * time.Second, 2 * time.Minute, 61 * time.Second, 3*time.Hour +
			12*time.Minute, 52 * time.Hour,
	} {
		got = append(got, Span(d))
	}
	want := []string{"0.0 s", "0.0 s", "0.4 s", "42 s", "2 m", "1 m 1 s", "3 h 12 m", "2 d 4 h"}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
	if got := Count(1204331); got != "1 204 331" {
		t.Errorf("count: %q", got)
	}
}

// Anybody who writes an event chooses texts that operators read. No such text steers a terminal.
func TestPrintable(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"order.created – größer": "order.created – größer", "a\x1b]0;b\x07": `a\x1b]0;b\a`, "a\u009b2Jb": `a\u009b2Jb`, "a\x9b2Jb": "a�2Jb",
		"a\u202eb": `a\u202eb`, "a\r\nb": `a\r\nb`, "a\x7f": `a\x7f`,
	} {
		if got := Printable(text); got != want {
			t.Errorf("%q: %s, want %s", text, got, want)
		}
	}
	const hostile = "halted at \x1b[2J"
	for _, got := range []string{OutputStyle{Width: 80}.Fit(hostile, 10), strings.Join(Wrap(hostile, 80), ""), strings.Join(Lines(hostile), ""), OneLine(hostile)} {
		if got != `halted at \x1b[2J` {
			t.Errorf("%q", got)
		}
	}
}
