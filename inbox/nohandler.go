package inbox

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// noHandlerError is the failure of an event that matches no key of [Handlers]. Its text leaves the subject to the log and to
// inbox_dead, because relay inbox dead groups by that text.
type noHandlerError struct {
	addedLater bool // the subject joined the filter after this replica started, so a newer replica is probably waiting
}

func (noHandlerError) Error() string {
	return "no handler for the event's subject: run relay inbox retry once no older replica runs, " +
		"or remove the subject from the filter with nats consumer edit"
}

// unhandled is what a replica remembers about events without a handler. It is safe for concurrent use.
type unhandled struct {
	aborted atomic.Bool // one has used up its attempts, so no newer replica is about to take over

	mu     sync.Mutex
	logged map[Outcome]time.Time
}

// hopeless reports whether reason is the failure of an event without a handler that should wait no longer. After an aborted
// rollout such events would fill the window, and block the subjects that this replica does handle.
// The first one that fails its last attempt decides that for all.
func (u *unhandled) hopeless(reason error, lastAttempt bool) bool {
	missing, ok := errors.AsType[noHandlerError](reason)
	if !ok {
		return false
	}
	if missing.addedLater && lastAttempt {
		u.aborted.Store(true)
	}
	return !missing.addedLater || u.aborted.Load()
}

// mutes reports whether to leave a failure out of the log. All events of a subject without a handler fail alike, so each
// outcome gets one line a minute.
func (u *unhandled) mutes(reason error, outcome Outcome) bool {
	if !errors.As(reason, new(noHandlerError)) {
		return false
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if time.Since(u.logged[outcome]) < time.Minute {
		return true
	}
	if u.logged == nil {
		u.logged = map[Outcome]time.Time{}
	}
	u.logged[outcome] = time.Now()
	return false
}
