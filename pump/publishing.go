package pump

import (
	"context"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
)

// collect lets the publisher process the broker's responses. It calls stored if more events are stored than before, and
// pauses publishing if a fault has ended the epoch. No pause follows a duplicate or a routine refusal.
func (l *leader) collect(now time.Time) {
	storedBefore := l.publisher.Stored()
	var oldest outbox.Event // the oldest pending event; a copy, because Collect frees its place in the window
	if ev := l.publisher.Oldest(); ev != nil {
		oldest = *ev
	}
	err := l.publisher.Collect(now)
	if l.publisher.Stored() > storedBefore {
		l.stored(&oldest, now)
	}
	if err != nil {
		l.interrupted(err)
	}
}

// stored is called when further events were stored, with the oldest of them. It reports that event's latency, logs the
// first event of this process, and ends a pause in publishing.
func (l *leader) stored(oldest *outbox.Event, now time.Time) {
	latency := max(0, now.Sub(oldest.CommitTime))
	if l.storedAt.IsZero() && l.Status().LastStored.IsZero() {
		l.log.Info("the first event is stored", "event_id", oldest.ID, "subject", oldest.Subject,
			"after", latency.Round(time.Microsecond))
	}
	l.storedAt = now
	if l.cfg.Observe != nil {
		l.cfg.Observe(latency)
	}
	l.warnIfStoredAgain(oldest)
	l.progressed()
}

// warnIfStoredAgain warns once if an event may have been stored for the second time: it was committed before this
// session began, and the stream has removed messages which the slot's confirmed LSN may not cover.
func (l *leader) warnIfStoredAgain(ev *outbox.Event) {
	if l.mayStoreAgain && ev.Position.CommitLSN < l.endAtStart {
		l.mayStoreAgain = false
		l.log.Warn("the stream does not reach back to the slot's confirmed LSN: events that it had and has removed may be stored again",
			"code", finding.StoredAgain, "confirmed_lsn", l.start,
			"position", outbox.FormatPosition(l.origin, ev.Position))
	}
}

// publishing sends pending events while an epoch runs.
func (l *leader) publishing(work context.Context, now time.Time) error {
	l.parked(now)
	if err := l.publisher.Publish(now); err != nil {
		return l.refused(work, err, time.Now()) // Publish may have blocked
	}
	return nil
}
