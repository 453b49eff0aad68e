package human

import (
	"slices"
	"strings"

	"github.com/relay/relay/internal/text/quote"
)

// Flag is a flag for a printed command. The value is empty if the name is all.
type Flag struct {
	Name, Value string
	Command     string // the only command that takes the flag, such as "slot create"; "": every command does
}

// suits reports whether a call takes the flag, and lacks it.
func (f Flag) suits(call Invocation) bool {
	if call.Is("explain") && call.Operand != "" { // it would take a flag after the code for a part of that code
		return false
	}
	if f.Command != "" && !call.Is(f.Command) {
		return false
	}
	name, _, _ := strings.Cut(f.Name, "=")
	return !slices.Contains(call.Flags, "--"+name)
}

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

// Complete adds flags to each relay command in a fix that takes and lacks them, so that a person can paste it.
func Complete(fix string, flags []Flag) string {
	lines := strings.Split(fix, "\n")
	for i, line := range lines {
		// The last command of a line comes first, so that an insertion does not shift the offsets of the others.
		for _, call := range slices.Backward(Invocations(line)) {
			lacking := slices.DeleteFunc(slices.Clone(flags), func(f Flag) bool { return !f.suits(call) })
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
	// SetupCaveat is a comment for every relay setup among the fixes; "" for none.
	SetupCaveat string
}

// Of returns a fix as it is printed, with its flags added. One run of relay setup creates all that is missing, so every
// fix that begins with that command is replaced by the same one, f.Setup. If f.Setup is empty, the first such fix sets
// it.
func (f *Fixes) Of(fix string) string {
	if beginsWithSetup(fix) {
		if f.Setup == "" {
			f.Setup = fix
		}
		fix = f.Setup
	}
	if f.SetupCaveat != "" && beginsWithSetup(fix) { // f.Setup can be another command, or a sentence
		fix = Commented(fix, f.SetupCaveat)
	}
	return f.Complete(fix)
}

func beginsWithSetup(fix string) bool {
	first, _, _ := strings.Cut(fix, "\n")
	calls := Invocations(first)
	return calls != nil && calls[0].Command == "setup"
}
