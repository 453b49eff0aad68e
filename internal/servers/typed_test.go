package servers

import (
	"os/exec"
	"testing"

	"github.com/relay/relay/internal/text/quote"
)

func TestTyped(t *testing.T) {
	t.Parallel()
	c := Config{Flags: []Flag{{Name: "slot", Value: "s"}, {Name: "subject", Value: "a.{topic}"}}}
	for fix, want := range map[string]string{
		"relay status": "relay status --slot s --subject 'a.{topic}'",
		"relay slot drop --force --slot s && relay repair\nor wait": "relay slot drop --force --slot s --subject 'a.{topic}' && " +
			"relay repair --slot s --subject 'a.{topic}'\nor wait",
		"relay slot create --slot NAME  # another": "relay slot create --slot NAME --subject 'a.{topic}'  # another",
		"DROP PUBLICATION x;":                      "DROP PUBLICATION x;",
		"relay":                                    "relay",
	} {
		if got := c.Typed(fix); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

func TestTypedKeepsQuotedValues(t *testing.T) {
	t.Parallel()
	c := Config{Flags: []Flag{{Name: "slot", Value: "s"}}}
	for _, value := range []string{"a  # b", "a && b", "a --slot b", `it's "a" \`, "a\tb\n", ""} {
		line := c.Typed("relay run --table " + quote.Shell(value) + " && relay status # it's a comment")
		got, err := exec.CommandContext(t.Context(), "bash", "-c", `relay() { printf '%s|' "$@"; }; `+line).Output()
		if want := "run|--table|" + value + "|--slot|s|status|--slot|s|"; err != nil || string(got) != want {
			t.Errorf("%s passes %q (%v), want %q", line, got, err, want)
		}
	}
}
