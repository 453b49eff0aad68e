package commands

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

// Each shell reads its script and says what it would offer for the last word of a line.
func TestCompletion(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, ask := range map[string]string{ // $0 is the script
		"bash": `. "$SCRIPT"; COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1)); _relay; printf '%s\n' "${COMPREPLY[@]}"`,
		"zsh":  `compdef() { }; _files() { }; _describe() { print -l -- ${(M)${found%%:*}:#${words[CURRENT]}*} }; . "$SCRIPT"; words=("$@"); CURRENT=$#; _relay`,
		"fish": `source $SCRIPT; complete -C "$argv[2..]" | string split --fields 1 \t; true`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			shell, err := exec.LookPath(name)
			if err != nil {
				t.Skip("there is no " + name + " here")
			}
			folder := t.TempDir()
			script := filepath.Join(folder, "script")
			if err := os.WriteFile(script, []byte(relay(t, nil, "completion "+name).stdout), 0o600); err != nil {
				t.Fatal(err)
			}
			if err := os.Symlink(os.Args[0], filepath.Join(folder, "relay")); err != nil { // see TestMain
				t.Fatal(err)
			}
			for _, test := range completions() {
				if slices.Contains(test.line, "=") && name != "bash" {
					continue // only bash takes --flag=value for three words
				}
				command := exec.CommandContext(t.Context(), shell, slices.Concat([]string{"-c", ask, name}, test.line)...) //nolint:gosec // the test's own words
				command.Env = append(os.Environ(), "SCRIPT="+script, "PATH="+folder+":"+os.Getenv("PATH"), "HOME="+folder)
				out, err := command.CombinedOutput()
				if err != nil {
					t.Fatalf("%q: %v\n%s", test.line, err, out)
				}
				got := strings.Fields(string(out))
				for _, want := range test.wants {
					if !slices.Contains(got, want) {
						t.Errorf("%q lacks %s: %q", test.line, want, got)
					}
				}
				for _, lack := range test.lacks {
					if slices.Contains(got, lack) {
						t.Errorf("%q has %s: %q", test.line, lack, got)
					}
				}
			}
		})
	}
	for _, args := range []string{"completion", "completion tcsh"} {
		if got := relay(t, nil, args); got.code != exitUsage {
			t.Errorf("relay %s: %+v", args, got)
		}
	}
}

type completionTest struct{ line, wants, lacks []string }

func completions() []completionTest {
	return []completionTest{
		{[]string{"relay", ""}, []string{"run", "status", "doctor", "tail", "slot", "completion", "--help"}, []string{"create"}},
		{[]string{"~/relay", "sta"}, []string{"status"}, nil},
		{[]string{"relay", "s"}, []string{"status", "slot", "stream"}, []string{"run"}},
		{[]string{"relay", "slot", ""}, []string{"create", "list", "drop"}, []string{"run"}},
		{[]string{"relay", "run", "--win"}, []string{"--window", "--window-bytes"}, []string{"--slot"}},
		{[]string{"relay", "run", "--window", "5", "--re"}, []string{"--retention"}, []string{"--window"}},
		{[]string{"relay", "--slot", "status", "slot", "c"}, []string{"create"}, []string{"list"}},
		{[]string{"relay", "--slot", "=", "x", "slot", "c"}, []string{"create"}, []string{"list"}},
		{[]string{"relay", "status", "--json", "--max"}, []string{"--max-lag-seconds", "--max-lag-bytes"}, nil},
		{[]string{"relay", "trace", "an-id", "--si"}, []string{"--since"}, nil},
		{[]string{"relay", "run", "--log-level", ""}, []string{"debug", "info", "warn", "error"}, []string{"--slot"}},
		{[]string{"relay", "run", "--log-level", "=", "w"}, []string{"warn"}, []string{"info"}},
		{[]string{"relay", "run", "--log-level", "=", ""}, []string{"warn"}, []string{"--slot"}},
		{[]string{"relay", "outbox", "create", "--partition-by", ""}, []string{"day"}, []string{"--slot"}},
		{[]string{"relay", "run", "--nats-creds", ""}, nil, []string{"--slot", "run"}}, // the shell offers files
		{[]string{"relay", "outbox", "ddl", "--nats"}, nil, []string{"--nats-url"}},    // accepted, not shown
		{[]string{"relay", "nonsense", ""}, nil, []string{"run", "--help"}},
	}
}
