package app

import (
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/internal/text/human"
)

func TestHelpExamplesParse(t *testing.T) {
	t.Parallel()
	// relay reports all mistakes at once and then does nothing, so an example is right if this mistake is the only one.
	const mistake = "--log-level=wrong"
	want := relay(t, nil, "version", mistake)
	if want.code != exitUsage {
		t.Fatalf("%+v", want)
	}
	const printCall = `relay() { printf '%s\t' "$RELAY_INBOX_URL" "$@"; echo; }` + "\n"
	for command, lines := range examples {
		shell := exec.CommandContext(t.Context(), "sh", "-ec", printCall+strings.Join(lines, "\n")) //nolint:gosec // that is the test
		shell.Env = []string{}
		calls, err := shell.Output()
		if err != nil || len(calls) == 0 {
			t.Errorf("%s: a shell makes %q of its example: %v", command, calls, err)
		}
		for call := range strings.Lines(string(calls)) {
			words := strings.Split(strings.TrimSuffix(call, "\t\n"), "\t")
			env, args := slices.Clone(nowhere), words[1:]
			if inbox := words[0]; inbox != "" {
				env = append(env, "RELAY_INBOX_URL="+inbox)
			}
			if !strings.HasPrefix("relay "+strings.Join(args, " "), command) {
				t.Errorf("%s has an example of another command: %q", command, args)
			}
			if args[0] == "explain" { // it reads no settings and needs no server
				if got := relay(t, nil, "", args...); got.code != exitOK {
					t.Errorf("relay %q: %+v", args, got)
				}
			} else if got := relay(t, env, "", append(args, mistake)...); got != want {
				t.Errorf("relay %q: %+v", args, got)
			}
		}
	}
}

func TestHelpShowsEverythingOnceWithin80Columns(t *testing.T) {
	t.Parallel()
	a, overview := &app{shared: newSharedSettings()}, relay(t, nil, "--help").stdout
	pages, known := overview, map[string]bool{}
	for name, c := range leaves(a.commands()) {
		help := relay(t, nil, name+" --help").stdout
		pages, known[name] = pages+help, true
		if n := strings.Count(overview, "\n  "+name+"  "); n != 1 {
			t.Errorf("relay --help lists %s %d times", name, n)
		}
		if !strings.Contains(help, "\nExample:\n") && !strings.HasPrefix(name, "completion") {
			t.Errorf("relay %s has no example", name)
		}
		var want []string
		for _, f := range c.VisibleFlags() {
			want, known[f.Names()[0]] = append(want, f.Names()[0]), true
		}
		if got := flagsIn(help); !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
			t.Errorf("relay %s shows %v, want %v", name, got, want)
		}
	}
	for line := range strings.SplitSeq(pages, "\n") {
		if len(line) > helpWidth {
			t.Errorf("too wide: %s", line)
		}
	}
	for _, section := range slices.Concat(tasks, flagSections) {
		for _, name := range section.names {
			if !known[name] {
				t.Errorf("%q lists %s, which does not exist", section.heading, name)
			}
		}
	}
	for command := range examples {
		if name, isBelow := strings.CutPrefix(command, "relay "); isBelow && !known[name] {
			t.Errorf("%s has an example, and does not exist", command)
		}
	}
}

func flagsIn(help string) (names []string) {
	for _, match := range regexp.MustCompile(`(?m)^  --([a-z-]+)`).FindAllStringSubmatch(help, -1) {
		names = append(names, match[1])
	}
	return names
}

func TestHelpBeginsWithWhatEverybodyNeeds(t *testing.T) {
	t.Parallel()
	for args, wants := range map[string][]string{
		"--help":       {"relay setup --ordered-ids && relay doctor && relay run", "Set up and run:"},
		"run --help":   {"Example:", "  --database-url", "  --nats-url", "  --confirm-delay"},
		"setup --help": {"Example:", "  --database-url", "  --nats-url"},
	} {
		screen := strings.Join(strings.Split(relay(t, nil, args).stdout, "\n")[:24], "\n")
		for _, want := range wants {
			if !strings.Contains(screen, want) {
				t.Errorf("relay %s: the first screen lacks %q:\n%s", args, want, screen)
			}
		}
	}
}

func TestVerifyOmitsZerosOnlyOnATerminal(t *testing.T) {
	t.Parallel()
	report := &balance.Report{Rows: 3}
	report.Counts[balance.Stored] = 3
	if text := verifyText(human.OutputStyle{Width: 80}, common{}, report); strings.Contains(text, " 0  ") || !strings.Contains(text, " 3  stored") {
		t.Errorf("on a terminal:\n%s", text)
	}
	if text := verifyText(human.OutputStyle{}, common{}, report); !strings.Contains(text, " 0  missing") {
		t.Errorf("in a pipe:\n%s", text)
	}
}
