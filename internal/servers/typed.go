package servers

import (
	"slices"
	"strings"

	"github.com/relay/relay/internal/human"
	"github.com/relay/relay/internal/quote"
)

// Flag is a flag that the command line has. The value is empty if the name is all.
type Flag struct{ Name, Value string }

// Typed completes the relay commands in a fix with the flags that this command line has, so that a person can paste
// them. All commands take the same flags.
func (s Config) Typed(fix string) string {
	lines := strings.Split(fix, "\n")
	for i, line := range lines {
		for _, call := range slices.Backward(human.Invocations(line)) {
			added := ""
			for _, f := range s.Flags {
				if name := "--" + f.Name; !slices.Contains(call.Flags, name) {
					added += " " + name
					if f.Value != "" {
						added += " " + quote.Shell(f.Value)
					}
				}
			}
			lines[i] = lines[i][:call.End] + added + lines[i][call.End:]
		}
	}
	return strings.Join(lines, "\n")
}

// SetupFix is the first relay setup among the fixes of an answer. It has the flags for the table's columns, if the table
// needs some, and makes all that is missing: so it stands for the others.
type SetupFix string

// Of returns the fix to print.
func (s *SetupFix) Of(fix string) string {
	first, _, _ := strings.Cut(fix, "\n")
	if calls := human.Invocations(first); calls == nil || calls[0].Command != "setup" {
		return fix
	}
	if *s == "" {
		*s = SetupFix(fix)
	}
	return string(*s)
}
