package inbox

import (
	"context"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// An expiryWatch compares the consumer with its stream so often, and saves what it has seen so often. Both are at most a
// quarter of the stream's max age, so that no message comes and expires unseen.
const (
	lookEvery = 10 * time.Second
	saveEvery = time.Minute
)

// expiryWatch follows a consumer during one session: it reports messages that have expired before their delivery, and keeps
// the consumer's history. It belongs to one goroutine.
//
// The position of a consumer with a filter is the last message that passed the filter. On a quiet subject the stream's
// first message moves past that position, although nothing was missed. So the expiryWatch remembers when nothing was
// pending.
type expiryWatch struct {
	*runner
	seen    observation
	maxAge  time.Duration // of the stream; 0: none, or not known
	unsaved bool
	savedAt time.Time

	// undecided is the messages that have left the stream, and that another replica may have passed in time. It stays
	// until the history has been read; nil: none.
	undecided *span
}

// newExpiryWatch takes the first look, and returns the consumer's position. While the look leaves messages undecided it
// looks again, until ctx ends: the first pull request would move the consumer past them.
func (r *runner) newExpiryWatch(ctx context.Context, from source) (*expiryWatch, position) {
	l := &expiryWatch{runner: r, seen: observation{caughtUp: from.history.CaughtUp}}
	l.identify(from.info)
	first, err := l.lookWithin(ctx, questionTimeout)
	pauses := newPauses(serverFirstPause, serverMaxPause)
	for l.undecided != nil && !endsDeliveries(err) && wait(ctx.Done(), pauses.NextBackOff()) {
		first, err = l.lookWithin(ctx, questionTimeout)
	}
	if err != nil || l.undecided != nil {
		return l, position{} // the replica stops, or the pull requests tell of a broker that is unreachable
	}
	delivered := l.seen.last.Delivered
	// The first delivery after a change of the filter jumps over what the former filter has skipped.
	filters := from.history.Filters
	changed := len(filters) > 1 && filters[len(filters)-1].First.Sequence == delivered.Stream
	// The look has dealt with the messages before the stream's first one, so they must not count as a jump later.
	next := max(delivered.Stream+1, first)
	return l, position{number: delivered.Consumer, sequence: next - 1, known: !changed}
}

func (l *expiryWatch) identify(info *jetstream.ConsumerInfo) {
	l.identity.Store(identityOf(info))
	if filtered(info.Config) {
		l.filtered.Store(true)
	}
}

// run looks until ctx ends, and once more then, for the replica that comes next.
func (l *expiryWatch) run(ctx context.Context) {
	for {
		select {
		case s := <-l.expired:
			l.recordPatiently(ctx, s)
		case <-time.After(l.within(lookEvery)):
			l.lookAndSave(ctx, questionTimeout, l.within(saveEvery))
		case <-ctx.Done():
			l.lookAndSave(context.WithoutCancel(ctx), time.Second, 0)
			if l.undecided != nil {
				l.logUndecided(*l.undecided)
			}
			return
		}
	}
}

// recordPatiently tries to record a span in inbox_expired until that succeeds or ctx ends. Without that table it does
// nothing.
func (l *expiryWatch) recordPatiently(ctx context.Context, s span) {
	if !l.extended {
		return
	}
	for l.recordExpired(ctx, s) != nil {
		if !wait(ctx.Done(), serverMaxPause) {
			return
		}
	}
}

// within shortens an interval for a stream whose messages expire soon.
func (l *expiryWatch) within(interval time.Duration) time.Duration {
	if l.maxAge > 0 {
		return min(interval, l.maxAge/4)
	}
	return interval
}

func (l *expiryWatch) lookAndSave(ctx context.Context, timeout, saveAfter time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, _ = l.look(ctx) // the pull requests tell of a broker that is unreachable
	if time.Since(l.savedAt) >= saveAfter {
		l.save(ctx)
	}
}

func (l *expiryWatch) lookWithin(ctx context.Context, timeout time.Duration) (first uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return l.look(ctx)
}

// look reports what has expired, and returns the stream's first sequence, 0 if that is not known.
func (l *expiryWatch) look(ctx context.Context) (first uint64, err error) {
	var stream jetstream.StreamState
	if l.seen.last == nil || l.filtered.Load() {
		stream = l.streamState(ctx) // before the position, which may only be later than it
	}
	info, err := l.Consumer.Info(ctx)
	if err != nil {
		return 0, err
	}
	l.identify(info)
	l.unhandled.observe(info)
	l.findExpired(stream, info)
	if l.undecided != nil {
		l.decide(ctx, info)
	}
	if l.undecided == nil { // otherwise a later position in the history would hide a loss
		l.remember(ctx, stream, info)
	}
	return stream.FirstSeq, nil
}

// remember adds a look to the observation. A change of the consumer's filter begins a new observation, which is due to
// be saved at once.
func (l *expiryWatch) remember(ctx context.Context, stream jetstream.StreamState, info *jetstream.ConsumerInfo) {
	if l.seen.last == nil || !sameFilter(l.seen.last, info) {
		l.save(ctx) // how far the former filter is known to have held
		l.seen.first = info
		l.unsaved = true
		l.savedAt = time.Time{}
	} else if info.Delivered.Stream != l.seen.last.Delivered.Stream {
		l.unsaved = true
	}
	l.seen.last = info
	if l.filtered.Load() && info.NumPending == 0 && stream.LastSeq > l.seen.caughtUp {
		l.seen.caughtUp = stream.LastSeq
		l.unsaved = true
	}
}

// findExpired adds the messages between the consumer's position and the stream's first one to the undecided ones,
// unless the consumer cannot have missed any.
func (l *expiryWatch) findExpired(stream jetstream.StreamState, info *jetstream.ConsumerInfo) {
	next := l.nextNeeded(info)
	if stream.FirstSeq <= next || l.keptUp(info) || beginsAtEdge(info.Created, stream.FirstTime, info.TimeStamp) {
		return
	}
	if l.undecided == nil {
		l.undecided = &span{first: next}
	}
	l.undecided.last = stream.FirstSeq - 1
}

// decide reports the undecided messages as expired, except those that another replica has passed in time. If the
// history cannot be read, they stay undecided.
func (l *expiryWatch) decide(ctx context.Context, info *jetstream.ConsumerInfo) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), questionTimeout) // a stop must not hide a loss
	defer cancel()
	h, err := l.loadHistory(ctx, info)
	if err != nil {
		l.repeatedLog().Warn("inbox_consumers could not be read, which tells whether messages have expired, trying again", "reason", err)
		return
	}
	l.seen.caughtUp = max(l.seen.caughtUp, h.CaughtUp)
	lost := span{first: max(l.undecided.first, h.CaughtUp+1), last: l.undecided.last}
	l.undecided = nil
	if lost.first <= lost.last {
		l.noteExpired(lost)
	}
}

// nextNeeded returns the first stream sequence that the consumer may still need. It follows both the last delivery and
// the end of the stream at the last time when nothing was pending.
func (l *expiryWatch) nextNeeded(info *jetstream.ConsumerInfo) uint64 {
	return max(info.Delivered.Stream, l.seen.caughtUp) + 1
}

// keptUp reports whether a consumer with a filter has been served without a break, so that only other subjects have
// passed it.
func (l *expiryWatch) keptUp(now *jetstream.ConsumerInfo) bool {
	before := l.seen.last
	switch {
	case !l.filtered.Load() || !deliverable(now):
		return false
	case before == nil: // if another replica asks for messages, it has looked before its first request
		return now.NumWaiting > 0
	}
	connected := now.TimeStamp.Sub(before.TimeStamp) < 2*l.within(lookEvery)
	backlog := before.NumPending > 0 && now.NumPending > 0
	return connected && deliverable(before) && !backlog
}

// streamState returns the zero value without Config.Stream, and for a stream that deletes what nobody is interested in.
func (l *expiryWatch) streamState(ctx context.Context) jetstream.StreamState {
	if l.Stream == nil {
		return jetstream.StreamState{}
	}
	info, err := l.Stream.Info(ctx)
	if err != nil || info.Config.Retention != jetstream.LimitsPolicy {
		return jetstream.StreamState{}
	}
	l.maxAge = info.Config.MaxAge
	return info.State
}

// save records the expired messages first, because the history would hide them from the next replica. What fails is
// tried again after the next look, and the workers tell of a database that is unreachable.
func (l *expiryWatch) save(ctx context.Context) {
	for l.extended && len(l.expired) > 0 {
		s := <-l.expired
		if err := l.recordExpired(ctx, s); err != nil {
			l.queueExpired(s)
			return
		}
	}
	if !l.unsaved {
		return
	}
	if _, err := l.saveHistory(ctx, l.seen); err == nil {
		l.unsaved = false
		l.savedAt = time.Now()
	}
}
