package inbox

import (
	"slices"
	"strings"

	"github.com/relay/relay/internal/text/wildcard"
	"github.com/relay/relay/outbox"
)

// union returns a filter that passes the subjects of both. JetStream refuses a filter in which one subject covers
// another.
func union(filter, more []string) []string {
	all := slices.Clone(filter)
	for _, subject := range more {
		if !anyCovers(all, subject) {
			all = append(slices.DeleteFunc(all, func(other string) bool { return wildcard.Covers(subject, other) }), subject)
		}
	}
	return all
}

// intersection returns the subjects of either filter that the other covers.
func intersection(a, b []string) []string {
	ofA := slices.DeleteFunc(slices.Clone(a), func(subject string) bool { return !anyCovers(b, subject) })
	ofB := slices.DeleteFunc(slices.Clone(b), func(subject string) bool { return !anyCovers(a, subject) })
	return union(ofA, ofB)
}

func anyCovers(filter []string, subject string) bool {
	return slices.ContainsFunc(filter, func(wide string) bool { return wildcard.Covers(wide, subject) })
}

// filtersOf returns the filters that a service's subject stands for: one for each of its partitions, or else the
// subject itself.
func filtersOf(subject string) []string {
	if filters, err := outbox.PartitionFilters(subject); err == nil {
		return filters
	}
	return []string{subject} // consumerConfigs refuses a malformed template
}

// patternOf returns a service's subject as one filter. Its partition becomes a wildcard, so that a dead letter still
// finds its handler after the number of partitions has changed.
func patternOf(subject string) string {
	filters := filtersOf(subject)
	tokens := strings.Split(filters[0], ".")
	last := strings.Split(filters[len(filters)-1], ".")
	for i := range tokens {
		if tokens[i] != last[i] {
			tokens[i] = "*"
		}
	}
	return strings.Join(tokens, ".")
}
