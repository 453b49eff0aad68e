// Package harms checks a rule for all that relay prints: a command that can lose, double or reorder an event says so
// beside it. The helpers that run relay's commands in a test call [Check], so each such test keeps the rule.
package harms

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A risk is a command that can do harm.
type risk struct {
	command string
	flag    string   // without which it does none; "" if it needs no flag for that
	phrases []string // one of them must stand beside it
}

var risks = []risk{ //nolint:gochecknoglobals // constant
	{"repair", "--where", []string{"twice", "duplicate"}},
	{"accept", "", []string{"abandon", "made up for"}},
	{"slot drop", "--force", []string{"in the table only", "keeps its rows", "has every unsent event"}},
	{"inbox retry", "", []string{"later events"}},
	// A redelivery that only discards rolled-back events runs no handler.
	{"inbox redeliver", "", []string{"only if the effects are missing", "# discards what is rolled back", "would handle 0 lost events"}},
}

// linesAbove is how far before its command a warning may stand.
const linesAbove = 6

// exitUsage is relay's exit code for a wrong command line.
const exitUsage = 2

// Check fails the test for each risky command that one of the outputs offers without its warning. args and code are
// those of the call that has printed them. The help and the runbook are exempt, and so is a usage error, which only
// repeats what the user has meant.
func Check(t testing.TB, args []string, code int, outputs ...string) {
	t.Helper()
	asksForText := func(arg string) bool { return slices.Contains([]string{"help", "--help", "-h", "explain"}, arg) }
	if code == exitUsage || slices.ContainsFunc(args, asksForText) {
		return
	}
	for _, output := range outputs {
		for _, line := range unwarned(output) {
			t.Errorf("this advice does not name its harm: %s\nin the output:\n%s", line, output)
		}
	}
}

// offered matches a command that is printed to be pasted: at the start of a line, after a label such as "next:", or in
// a quoted fix of the log or of JSON. A sentence that only mentions the command goes on with a word, and does not match.
var offered = regexp.MustCompile(`(?:^\s*|: |"|\\n)relay ([a-z]+(?: drop| retry| redeliver)?)( --.*|  #.*|".*|\\n.*)?$`)

// unwarned returns the lines of an output that offer a risky command without one of its phrases.
func unwarned(output string) (found []string) {
	lines := strings.Split(output, "\n")
	for i, line := range lines {
		r, risky := riskOf(line)
		if !risky {
			continue
		}
		beside := strings.Join(lines[max(0, i-linesAbove):i+1], "\n")
		if !slices.ContainsFunc(r.phrases, func(phrase string) bool { return strings.Contains(beside, phrase) }) {
			found = append(found, line)
		}
	}
	return found
}

// riskOf returns the risk of the command that a line offers, if there is any. A dry run has none.
func riskOf(line string) (r risk, risky bool) {
	match := offered.FindStringSubmatch(line)
	if match == nil {
		return risk{}, false
	}
	name := match[1]
	flags, _, _ := strings.Cut(match[2], "  #")
	if strings.Contains(flags, " --dry-run") {
		return risk{}, false
	}
	for _, r := range risks {
		if r.command == name && strings.Contains(flags, r.flag) {
			return r, true
		}
	}
	return risk{}, false
}
