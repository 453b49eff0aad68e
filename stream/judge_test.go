package stream

import (
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/finding"
)

func TestFixKeepsOtherSubjects(t *testing.T) {
	t.Parallel()
	for have, want := range map[string]string{
		"outbox.*":               "nats stream edit S --subjects 'outbox.>'",
		"billing.> outbox.order": "nats stream edit S --subjects 'billing.>' --subjects 'outbox.>'",
		"a b":                    "nats stream edit S --subjects a --subjects b --subjects 'outbox.>'",
		"*.created":              "choose another --subject, or change the stream's *.created so that outbox.> can be added",
	} {
		l := State{Name: "S", Subjects: strings.Fields(have)}.Findings("outbox.{topic}")
		fix := l[slices.IndexFunc(l, func(f finding.Finding) bool { return f.About == "subjects" })].Fix
		first, got, _ := strings.Cut(fix, "\n")
		if !strings.Contains(first, "set --subject") || got != want {
			t.Errorf("%s: got %q, want --subject and then %q", have, fix, want)
		}
	}
}
