package human

import (
	"slices"
	"strings"

	"github.com/relay/relay/internal/text/quote"
)

// Flag is a flag for a printed command. The value is empty if the name is all.
type Flag struct{ Name, Value string }

// Arguments returns flags as they follow a command, quoted for a shell.
func Arguments(flags ...Flag) (text string) {
	for _, f := range flags {
		text += " --" + f.Name
		if f.Value != "" {
			text += " " + quote.Shell(f.Value)
		}
	}
	return text
}

// Complete adds flags to each relay command in a fix that lacks them, so that a person can paste it. All commands take
// the same flags.
func Complete(fix string, flags []Flag) string {
	lines := strings.Split(fix, "\n")
	for i, line := range lines {
		// The last command of a line comes first, so that an insertion does not shift the offsets of the others.
		for _, call := range slices.Backward(Invocations(line)) {
			lacking := slices.DeleteFunc(slices.Clone(flags), func(f Flag) bool { return slices.Contains(call.Flags, "--"+f.Name) })
			lines[i] = lines[i][:call.End] + Arguments(lacking...) + lines[i][call.End:]
		}
	}
	return strings.Join(lines, "\n")
}

// Fixes prepares the fixes of one answer for printing.
type Fixes struct {
	Complete func(fix string) string // adds the flags
	// Setup stands for every relay setup among the fixes, since one run creates all that is missing. If it is empty,
	// the first of them does.
	Setup string
}

// Of returns a fix as it is printed, with its flags added. One run of relay setup creates all that is missing, so every
// fix that begins with that command is replaced by the same one, f.Setup. If f.Setup is empty, the first such fix sets
// it.
func (f *Fixes) Of(fix string) string {
	first, _, _ := strings.Cut(fix, "\n")
	if calls := Invocations(first); calls != nil && calls[0].Command == "setup" {
		if f.Setup == "" {
			f.Setup = fix
		}
		fix = f.Setup
	}
	return f.Complete(fix)
}
