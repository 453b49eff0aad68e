package inbox

import (
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/text/wildcard"
)

func TestUnion(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ filter, more, want string }{
		{"a.b", "a.b", "a.b"},
		{"a.b", "a.c a.c", "a.b a.c"},
		{"a.*", "a.b a.b.c a", "a.* a.b.c a"},
		{"a.b a.c b", "a.*", "b a.*"},
		{"a.* a", "a.>", "a a.>"},
		{"a.>", "a.*.c a.*", "a.>"},
		{">", "a", ">"},
	} {
		if got := strings.Join(union(strings.Fields(c.filter), strings.Fields(c.more)), " "); got != c.want {
			t.Errorf("%s and %s: %s, want %s", c.filter, c.more, got, c.want)
		}
	}
}

// The server's own matching judges every pair of filters with up to three tokens.
func TestCoversAndOverlapsAgreeWithTheServer(t *testing.T) {
	t.Parallel()
	filters := func(most int, tokens ...string) []string {
		all := []string{}
		for last := []string{""}; most > 0; most-- {
			var next []string
			for _, before := range last {
				for _, token := range tokens {
					if all = append(all, before+token); token != ">" {
						next = append(next, before+token+".")
					}
				}
			}
			last = next
		}
		return all
	}
	patterns, subjects := filters(3, "a", "ab", "*", ">"), filters(4, "a", "ab", "other")
	for _, one := range patterns {
		for _, other := range patterns {
			all, some := true, false
			for _, subject := range subjects {
				if server.SubjectMatchesFilter(subject, other) {
					matches := server.SubjectMatchesFilter(subject, one)
					all, some = all && matches, some || matches
				}
			}
			if wildcard.Covers(one, other) != all || wildcard.Overlap(one, other) != some {
				t.Errorf("%s and %s: covers %t, overlaps %t", one, other, wildcard.Covers(one, other), wildcard.Overlap(one, other))
			}
		}
	}
}

func TestPatternOf(t *testing.T) {
	t.Parallel()
	for subject, want := range map[string]string{
		"a.*.>":                        "a.*.>",
		"a.{partition:16}.b":           "a.*.b",
		"a.0.{partition:2}":            "a.0.*",
		"a.{tenant}.{partition:4}.b.c": "a.*.*.b.c",
		"a.{partition:4}.{topic}.b":    "a.*.>",
	} {
		if got := patternOf(subject); got != want {
			t.Errorf("%s: %s, want %s", subject, got, want)
		}
	}
}

func TestCanHave(t *testing.T) {
	t.Parallel()
	own := []string{"audit", "outbox.order.>"}
	for name, c := range map[string]struct {
		stream  jetstream.StreamConfig
		subject string
		want    bool
	}{
		"a subject of the stream":   {jetstream.StreamConfig{Subjects: own}, "outbox.order.placed", true},
		"a wider one":               {jetstream.StreamConfig{Subjects: own}, "outbox.>", true},
		"the topic alone":           {jetstream.StreamConfig{Subjects: own}, "order.placed", false},
		"partitions that it lacks":  {jetstream.StreamConfig{Subjects: own}, "outbox.{partition:2}.placed", false},
		"partitions":                {jetstream.StreamConfig{Subjects: []string{"outbox.*.>"}}, "outbox.{partition:2}.placed", true},
		"a mirror":                  {jetstream.StreamConfig{Mirror: &jetstream.StreamSource{}}, "order.placed", true},
		"a source":                  {jetstream.StreamConfig{Subjects: own, Sources: []*jetstream.StreamSource{{}}}, "order.placed", true},
		"a transform of its inputs": {jetstream.StreamConfig{Subjects: own, SubjectTransform: &jetstream.SubjectTransformConfig{}}, "order.placed", true},
	} {
		if got := canHave(c.stream, c.subject); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}
