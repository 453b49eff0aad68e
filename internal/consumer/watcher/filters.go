package watcher

import (
	"maps"
	"time"

	"github.com/relay/relay/internal/consumer/effects"
	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/internal/text/wildcard"
)

// filterKept is how long the watcher remembers the filter of a JetStream consumer that is gone, and may be recreated.
const filterKept = 24 * time.Hour

// filterWatch is what the watcher remembers of the filter of one JetStream consumer.
type filterWatch struct {
	seen     time.Time // the latest round that had the consumer
	subjects []string  // in that round
	narrowed inboxrow.Narrowing
}

// beginFilterWatch starts from the last recorded filter, so a change while the service is stopped shows at once.
func beginFilterWatch(f effects.Filters) filterWatch {
	if len(f.Recorded) == 0 {
		return filterWatch{subjects: f.Present}
	}
	return filterWatch{subjects: f.Recorded[len(f.Recorded)-1].Subjects}
}

// after returns the watch after a round has seen these filters. A service's history also has the changes between two
// rounds, and keeps their times across a restart. Without one, only two rounds of this process can be compared.
//
// So without a history it misses a change that is undone between two rounds. Go's history misses one that is undone
// within ten seconds, and a widening that a tool takes back before Serve has recorded it. While a service is stopped,
// each restart of the watcher dates an unrecorded change anew. A wider wildcard is no narrowing.
func (w filterWatch) after(f effects.Filters, now time.Time) filterWatch {
	narrowed := w.narrowed.Later(inboxrow.LastNarrowing(f.Recorded))
	narrowed = narrowed.Later(inboxrow.OverdueWidening(f.Recorded, f.Present))
	if removed := wildcard.Uncovered(w.subjects, f.Present); len(removed) > 0 {
		narrowed = inboxrow.Narrowing{At: now, Subjects: removed}
	}
	return filterWatch{seen: now, subjects: f.Present, narrowed: narrowed}
}

// watchFilters compares each filter with the last one that the watcher has seen under that name.
func (s *streamWatch) watchFilters(l *look, now time.Time) {
	for _, b := range l.Consumers {
		for durable, f := range b.Filters() {
			before, known := s.filters[durable]
			if !known {
				before = beginFilterWatch(f)
			}
			s.filters[durable] = before.after(f, now)
		}
	}
	maps.DeleteFunc(s.filters, func(_ string, w filterWatch) bool { return now.Sub(w.seen) > filterKept })
}

// lastNarrowing returns the last narrowing of any of a service's JetStream consumers.
func (s *streamWatch) lastNarrowing(durables []string) (last inboxrow.Narrowing) {
	for _, durable := range durables {
		last = last.Later(s.filters[durable].narrowed)
	}
	return last
}
