package inbox

import (
	"slices"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/text/wildcard"
)

const narrowedSteps = "https://github.com/relay/relay/blob/main/docs/runbook.md#filter-narrowed"

func filtersByName(consumers []jetstream.ConsumerConfig) map[string][]string {
	filters := map[string][]string{}
	for _, c := range consumers {
		filters[c.Durable] = filterOf(c)
	}
	return filters
}

// warnOfSkippedSubjects logs each subject that has a handler, when it has left the filter. Only a start of Serve widens
// the filter, because the steps for removing a subject narrow it under the running replicas.
func (w *expiryWatch) warnOfSkippedSubjects(info *jetstream.ConsumerInfo) {
	if w.served == nil {
		return
	}
	skipped := wildcard.Uncovered(w.served.filters[info.Name], subjectsOf(info))
	for _, subject := range skipped {
		if !slices.Contains(w.skipped, subject) {
			w.Log.Warn("a subject has a handler, but has left the JetStream consumer's filter, so its events are skipped",
				"subject", subject, "fix", "unless you are removing it, follow "+narrowedSteps)
		}
	}
	w.skipped = skipped
}
