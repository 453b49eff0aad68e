package outbox

import (
	"slices"
	"strings"
	"testing"
)

// FuzzHeaderTemplate: an accepted header template renders as plain substitution does, and some row can satisfy it.
func FuzzHeaderTemplate(f *testing.F) {
	for _, text := range []string{"A=b", "A={payload}", "A=x {payload}={payload}", "@type=x", "A= {payload}", "A={", "A={}", "="} {
		f.Add(text, "x")
	}
	f.Fuzz(func(t *testing.T, text, value string) {
		layout, err := Layout{}.WithHeader(text)
		if err != nil || strings.Contains(strings.ReplaceAll(text, "{payload}", ""), "{") || len(text) > 1000 {
			return
		}
		d := NewDecoder([]Table{outboxTable()}, layout)
		columns := []column{{"id", typeText}, {"topic", typeText}, {"payload", typeText}}
		if err := d.Relation(relationMessage(testOID, outboxTable(), columns)); err != nil {
			t.Fatal(err)
		}
		name, template, _ := strings.Cut(text, "=")
		ev := decode(t, d, "1", "t", value)
		if want := []Header{{name, strings.ReplaceAll(template, "{payload}", value)}}; !slices.Equal(ev.Headers, want) {
			t.Fatalf("headers are %q, want %q", ev.Headers, want)
		}
		if reason(t, &ev) == "" {
			checkMessage(t, &ev)
		}
		if ev = decode(t, d, "1", "t", "x"); reason(t, &ev) != "" {
			t.Fatalf("%q makes every row a poison event: %s", text, reason(t, &ev))
		}
	})
}
