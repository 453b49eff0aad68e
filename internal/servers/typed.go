package servers

import (
	"github.com/relay/relay/internal/text/human"
)

// Flag is a flag that the command line has. It has the fields of [human.Flag], and is a type of its own because
// exported fields of package balance have had this type since their release.
type Flag struct{ Name, Value, Command string }

// Typed completes the relay commands in a fix with the flags that this command line has. It is called where a fix is
// shown: in a report, an error, the log and the status page.
func (s Config) Typed(fix string) string {
	return human.Complete(fix, printable(s.Flags))
}

// Arguments returns flags as they follow a command, quoted for a shell.
func Arguments(flags ...Flag) string { return human.Arguments(printable(flags)...) }

func printable(flags []Flag) []human.Flag {
	converted := make([]human.Flag, len(flags))
	for i, f := range flags {
		converted[i] = human.Flag(f)
	}
	return converted
}
