package servers

import (
	"github.com/relay/relay/internal/text/human"
)

// Flag is a flag that the command line has.
type Flag = human.Flag

// Typed completes the relay commands in a fix with the flags that this command line has. It is called where a fix is
// shown: in a report, an error, the log and the status page.
func (s Config) Typed(fix string) string {
	return human.Complete(fix, s.Flags)
}
