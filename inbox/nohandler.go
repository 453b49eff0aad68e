package inbox

import (
	"errors"
	"slices"
	"sync"

	"github.com/nats-io/nats.go/jetstream"
)

// errNoHandler is the failure of an event that matches no key of [Handlers]. Its text is for the dead letter, and
// leaves the subject to the log and to inbox_dead, because relay inbox dead groups by that text.
var errNoHandler = errors.New("no handler for the event's subject: run relay inbox retry once no older replica runs, " +
	"though later events of its aggregate may have been handled already; " +
	"or, if its events may be skipped for good, remove the subject from the filter with nats consumer edit " +
	"STREAM CONSUMER, and one --filter for each subject that stays")

// errAwaitsHandler stands for errNoHandler in the log while the event still waits.
var errAwaitsHandler = errors.New("no handler for the event's subject, so it waits for a newer replica: " +
	restartAdvice)

// restartAdvice keeps every event. An edit of the filter would skip those that JetStream has not delivered yet.
const restartAdvice = "if the rollout was aborted, restart all replicas, which moves these events to inbox_dead"

// filterView is what a replica has last seen of the filter of one JetStream consumer.
type filterView struct {
	subjects  []string
	delivered uint64 // the last stream sequence that JetStream had delivered by then
	// abandoned are the subjects for which no newer replica is expected: they have been in the filter ever since this
	// replica's start, or since an event used up its attempts.
	abandoned []string
}

// allAbandoned returns the view in which no event waits. The next look narrows that to the subjects which the filter
// has then.
func (v filterView) allAbandoned() filterView {
	v.abandoned = everything(nil)
	return v
}

// after returns the view after another look. It forgets a subject that has left the filter, so that it can be rolled
// out again.
func (v filterView) after(subjects []string, delivered uint64) filterView {
	return filterView{subjects: subjects, delivered: delivered, abandoned: intersection(v.abandoned, subjects)}
}

// hasRemoved reports whether an event's subject has left the filter; JetStream still delivers the events that were
// pending. A look from before the event's delivery proves nothing, because a newer replica may have added the subject
// since.
func (v filterView) hasRemoved(m *Message) bool {
	return m.StreamSequence <= v.delivered && !anyCovers(v.subjects, m.Subject)
}

// isNew reports whether the subject of an event is new in its filter, so that a newer replica is probably about to take
// over. The event has come from one of the JetStream consumers in views.
func isNew(m *Message, views []filterView) bool {
	abandoned := slices.ContainsFunc(views, func(v filterView) bool { return anyCovers(v.abandoned, m.Subject) })
	mayBePresent := slices.ContainsFunc(views, func(v filterView) bool { return !v.hasRemoved(m) })
	return mayBePresent && !abandoned
}

// unhandled is what a replica remembers about events without a handler. It is safe for concurrent use.
type unhandled struct {
	mu    sync.Mutex
	views map[string]filterView // by JetStream consumer
}

// observe records the present filter and position of a JetStream consumer, by which hopeless tells whether a subject is
// new. The subjects of the first look count as abandoned: they were in the filter at this replica's start, so their
// events wait for no newer one.
//
// A replica looks only at its own partitions, and only every lookEvery, so it can miss a subject that leaves and
// returns. A waiting event meets the changed filter at its next attempt.
func (u *unhandled) observe(info *jetstream.ConsumerInfo) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.views == nil {
		u.views = map[string]filterView{}
	}
	view, seen := u.views[info.Name]
	if !seen {
		view = view.allAbandoned()
	}
	u.views[info.Name] = view.after(everything(subjectsOf(info)), info.Delivered.Stream)
}

// hopeless reports whether an event without a handler should wait no longer for a newer replica. It waits only while
// its subject is new in the filter, and it has attempts left. from is the JetStream consumer that delivered it, and nil
// for an event of inbox_held, which may have come from any.
//
// After an aborted rollout such events would use up MaxAckPending, and block the subjects that this replica does
// handle. So the first one that fails its last attempt decides for all: no subject counts as new any more.
func (u *unhandled) hopeless(m *Message, from *jetstream.ConsumerInfo, lastAttempt bool) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	var views []filterView
	for name, view := range u.views {
		if from == nil || from.Name == name {
			views = append(views, view)
		}
	}
	if !isNew(m, views) {
		return true
	}
	if !lastAttempt {
		return false
	}
	for name, view := range u.views {
		u.views[name] = view.allAbandoned()
	}
	return true
}
