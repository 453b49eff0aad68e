package app

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/setup"
)

// The command line has no parser of its own for the set-up: it reports what setup.Apply finds, all at once.
func TestFlagsReportTheErrorsOfTheSetup(t *testing.T) {
	t.Parallel()
	invalid := map[string]string{
		"table": "a.b.c", "layout": "other", "column": "colour=c", "header": "Nats-X=1", "subject": "a.{partition:0}",
		"stream": "A.B", "fence": "wall",
	}
	var flags []string
	_, err := setup.Read(func(name string) []string {
		newSharedSettings().named(name) // panics unless the setting has a flag
		if value, has := invalid[name]; has {
			flags = append(flags, "--"+name+"="+value)
			return []string{value}
		}
		return nil
	}).Apply(servers.Config{})
	got, errs := relay(t, nowhere, "status", flags...), unjoin(err)
	if got.code != exitUsage || len(errs) != len(invalid) {
		t.Fatalf("%v: %+v", err, got)
	}
	for _, one := range errs {
		if e, is := errors.AsType[*setup.ValueError](one); !is || !strings.Contains(got.stderr, fmt.Sprintf("--%s %q: %s\n", e.Setting, e.Value, e.Reason)) {
			t.Errorf("%v is missing in\n%s", one, got.stderr)
		}
	}
}
