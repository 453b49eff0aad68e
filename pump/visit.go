package pump

import (
	"errors"
	"time"
)

// While no relay can publish, none leads, and the slot would hold back the WAL of all other tables, even without events
// in the outbox. So a relay that has seen the slot free for a while holds it for a moment. It confirms WAL without
// events, and gives the slot up at the first event. A relay that can publish takes a free slot long before.
const (
	visitEvery = 5 * time.Minute // PostgreSQL keeps the WAL between two checkpoints anyway
	visitMost  = 30 * time.Second
)

// errVisited ends the session of a visit.
var errVisited = errors.New("the slot was held for a moment only")

// visitDue reports whether a relay that cannot publish may hold a free slot for a moment. With a confirm delay it may
// not: then nothing is confirmed without a broker.
func (p *Pump) visitDue(now time.Time) bool { return p.cfg.ConfirmDelay == 0 && !now.Before(p.visitAt) }

// visiting reports whether this session is a visit, and so cannot publish.
func (l *leader) visiting() bool { return !l.visitUntil.IsZero() }

// beginVisit makes this session a visit, and sets its deadline. The relay does not try the broker before then, and its
// status stays that of a standby.
func (l *leader) beginVisit(now time.Time) {
	l.visitUntil = now.Add(visitMost)
	l.resume.at = l.visitUntil
}

// endVisit ends a visit: a session in which a relay that cannot publish only confirms WAL without events. The visit is
// over at the first event, at the end of the WAL that was there when it began, or at its deadline. endVisit then sends
// the confirmation, and returns errVisited. It returns nil while the session is to go on.
func (l *leader) endVisit(now time.Time) error {
	if !l.visiting() {
		return nil
	}
	events, _ := l.publisher.Pending()
	moreToConfirm := l.readTo < l.endAtStart || l.awaitsPoll(l.endAtStart)
	if events == 0 && moreToConfirm && now.Before(l.visitUntil) {
		return nil
	}
	if err := l.session.Flush(now); err != nil {
		return err
	}
	l.log.Info("no relay can publish: the slot was held for a moment, to confirm WAL without events",
		"confirmed_lsn", l.session.Confirmed(), "events_wait", events > 0)
	return errVisited
}
