package app

import (
	"errors"
	"strings"
	"testing"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/text/human"
)

// An error can quote texts that somebody else chose. They do not steer a terminal.
func TestReportIsPrintable(t *testing.T) {
	t.Parallel()
	const hostile = "halted at \x1b[2J"
	var b strings.Builder
	report(&b, human.OutputStyle{}, &finding.Error{Err: errors.New(hostile), Fix: hostile}, servers.Config{}.Typed)
	if strings.Contains(b.String(), "\x1b") || strings.Count(b.String(), `\x1b[2J`) != 2 {
		t.Errorf("%q", b.String())
	}
}
