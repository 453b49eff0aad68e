package inbox

import (
	"cmp"
	"context"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/internal/limits"
)

// The intervals at which an expiryWatch compares the consumer with its stream, and saves what it has seen. It shortens
// both to a quarter of the stream's max age if that is less, so that no message comes and expires unseen.
const (
	lookEvery = 10 * time.Second
	saveEvery = time.Minute

	lastLookTimeout = time.Second // for a look at the consumer while the replica stops
)

// expiryWatch follows a consumer during one session: it reports messages that have expired before their delivery,
// and keeps the consumer's history. It belongs to one goroutine.
//
// The position of a consumer with a filter is the last message that passed the filter. On a quiet subject the stream's
// first message moves past that position, although nothing was missed. So the expiryWatch remembers when nothing was
// pending.
type expiryWatch struct {
	*session
	seen    observation   // since the session's start, or the last change of the consumer's filter
	maxAge  time.Duration // of the stream; 0: none, or not known
	unsaved bool          // seen has changed since it was last added to the history in inbox_consumers
	savedAt time.Time     // when that was; zero makes the next look save
	skipped []string      // the subjects that had a handler and were not in the filter, at the last look

	// undecided is the messages that have left the stream, and that another replica may have passed in time. It stays
	// until the history has been read; nil: none.
	undecided *span
}

// newExpiryWatch returns a session's watch after a first look for expired messages, and the consumer's position, from
// which read detects jumps. The position is zero, for unknown, if the look has failed. While the look cannot decide
// whether messages were lost, it is repeated until ctx ends: the first pull request would move the consumer past them.
func (s *session) newExpiryWatch(ctx context.Context, from source) (*expiryWatch, position) {
	w := &expiryWatch{session: s, seen: observation{caughtUp: from.history.CaughtUp}}
	w.identify(from.info)
	streamFirst, err := w.lookWithin(ctx, questionTimeout)
	pauses := newPauses(serverFirstPause, serverMaxPause)
	for w.undecided != nil && !endsDeliveries(err) && wait(ctx.Done(), pauses.NextBackOff()) {
		streamFirst, err = w.lookWithin(ctx, questionTimeout)
	}
	if err != nil || w.undecided != nil {
		return w, position{} // the replica stops, or the pull requests tell of a broker that is unreachable
	}
	return w, startPosition(w.seen.last.Delivered, from.history, streamFirst)
}

// startPosition returns the position from which a session detects jumps, after a look for expired messages has found
// this last delivery and this first sequence of the stream.
func startPosition(delivered jetstream.SequenceInfo, history inboxrow.History, streamFirst uint64) position {
	// The first delivery after a change of the filter jumps over what the former filter has skipped.
	filters := history.Filters
	filterJustChanged := len(filters) > 1 && filters[len(filters)-1].First.Sequence == delivered.Stream
	// The look has dealt with the messages before the stream's first one, so they must not count as a jump later.
	next := max(delivered.Stream+1, streamFirst)
	return position{number: delivered.Consumer, sequence: next - 1, known: !filterJustChanged}
}

// identify tells the session the consumer's present identity (see takeover_evict.go), and whether it has a filter.
func (w *expiryWatch) identify(info *jetstream.ConsumerInfo) {
	w.identity.Store(identityOf(info))
	if filtered(info.Config) {
		w.filtered.Store(true)
	}
}

// run looks for expired messages periodically, records those that are reported, and saves the consumer's history. When
// ctx ends it looks and saves once more, for the replica that comes next.
func (w *expiryWatch) run(ctx context.Context) {
	for {
		select {
		case s := <-w.expired:
			w.recordPatiently(ctx, s)
		case <-time.After(w.within(lookEvery)):
			w.lookAndSave(ctx, questionTimeout, w.within(saveEvery))
		case <-ctx.Done():
			w.lookAndSave(context.WithoutCancel(ctx), cmp.Or(limits.Of(ctx).Glance, lastLookTimeout), 0)
			if w.undecided != nil {
				w.logUndecided(*w.undecided)
			}
			return
		}
	}
}

// recordPatiently tries to record a span in inbox_expired until that succeeds or ctx ends. Without that table it does
// nothing.
func (w *expiryWatch) recordPatiently(ctx context.Context, s span) {
	if !w.extended {
		return
	}
	for w.recordExpired(ctx, s) != nil {
		if !wait(ctx.Done(), serverMaxPause) {
			return
		}
	}
}

// within shortens an interval for a stream whose messages expire soon.
func (w *expiryWatch) within(interval time.Duration) time.Duration {
	if w.maxAge > 0 {
		return min(interval, w.maxAge/4)
	}
	return interval
}

func (w *expiryWatch) lookAndSave(ctx context.Context, timeout, saveAfter time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, _ = w.look(ctx) // the pull requests tell of a broker that is unreachable
	if time.Since(w.savedAt) >= saveAfter {
		w.save(ctx)
	}
}

func (w *expiryWatch) lookWithin(ctx context.Context, timeout time.Duration) (first uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return w.look(ctx)
}

// look compares the consumer's position with the beginning of the stream, and reports the messages that have expired
// before their delivery. It also passes the consumer's state on to the session, and remembers it for the history. It
// returns the stream's first sequence, 0 if that is not known.
func (w *expiryWatch) look(ctx context.Context) (first uint64, err error) {
	var stream jetstream.StreamState
	// After the first look only a consumer with a filter needs the stream's state: any other sees a loss as a jump in
	// its deliveries.
	if w.seen.last == nil || w.filtered.Load() {
		stream = w.streamState(ctx) // before the position, which may only be later than it
	}
	info, err := w.consumer.Info(ctx)
	if err != nil {
		return 0, err
	}
	w.identify(info)
	w.unhandled.observe(info)
	w.warnOfSkippedSubjects(info)
	w.findExpired(stream, info)
	if w.undecided != nil { // messages are gone, and the history must tell whether they were needed
		w.decide(ctx, info)
	}
	if w.undecided == nil { // otherwise a later position in the history would hide a loss
		w.remember(ctx, stream, info)
	}
	return stream.FirstSeq, nil
}

// remember stores the consumer's present state in w.seen, and sets w.unsaved if the history in inbox_consumers needs an
// update. w.seen covers only one filter, so the first look and a change of the filter begin it anew.
func (w *expiryWatch) remember(ctx context.Context, stream jetstream.StreamState, info *jetstream.ConsumerInfo) {
	firstLook := w.seen.last == nil
	if firstLook || !sameFilter(w.seen.last, info) {
		w.beginObservation(ctx, info)
	} else if info.Delivered.Stream != w.seen.last.Delivered.Stream {
		w.unsaved = true
	}
	w.seen.last = info
	// With nothing pending, a consumer with a filter has had all that it needs, up to the stream's end.
	if w.filtered.Load() && info.NumPending == 0 && stream.LastSeq > w.seen.caughtUp {
		w.seen.caughtUp = stream.LastSeq
		w.unsaved = true
	}
}

// beginObservation saves how far the former filter is known to have held, and begins w.seen anew with info. The next
// save is due at once.
func (w *expiryWatch) beginObservation(ctx context.Context, info *jetstream.ConsumerInfo) {
	w.save(ctx)
	w.seen.first = info
	w.unsaved = true
	w.savedAt = time.Time{}
}

// findExpired looks for messages that have left the stream ahead of the consumer's position. It adds them to
// w.undecided, for decide to judge. It ignores them if the consumer has kept up, so that they had other subjects, or if
// it is new and has just begun at the stream's oldest message.
func (w *expiryWatch) findExpired(stream jetstream.StreamState, info *jetstream.ConsumerInfo) {
	next := w.nextNeeded(info)
	if stream.FirstSeq <= next || w.keptUp(info) || beginsAtEdge(info.Created, stream.FirstTime, info.TimeStamp) {
		return
	}
	if w.undecided == nil {
		w.undecided = &span{first: next}
	}
	w.undecided.last = stream.FirstSeq - 1
}

// decide judges w.undecided, the messages that have left the stream ahead of the consumer's position, and clears it.
// Those up to the history's CaughtUp are no loss, because a replica has seen that none of them was pending. It reports
// the others as expired. If the history cannot be read, all stay undecided.
func (w *expiryWatch) decide(ctx context.Context, info *jetstream.ConsumerInfo) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), questionTimeout) // a stop must not hide a loss
	defer cancel()
	h, err := w.loadHistory(ctx, info)
	if err != nil {
		w.repeatedLog().Warn("inbox_consumers could not be read, which tells whether messages have expired, trying again", "reason", err)
		return
	}
	w.seen.caughtUp = max(w.seen.caughtUp, h.CaughtUp)
	lost := span{first: max(w.undecided.first, h.CaughtUp+1), last: w.undecided.last}
	w.undecided = nil
	if lost.first <= lost.last {
		w.noteExpired(lost)
	}
}

// nextNeeded returns the first stream sequence that the consumer may still need. It follows both the last delivery and
// the end of the stream at the last time when nothing was pending.
func (w *expiryWatch) nextNeeded(info *jetstream.ConsumerInfo) uint64 {
	return max(info.Delivered.Stream, w.seen.caughtUp) + 1
}

// keptUp reports whether a consumer with a filter has been served without a break since the last look. Then the
// messages that have expired ahead of its position had other subjects.
func (w *expiryWatch) keptUp(now *jetstream.ConsumerInfo) bool {
	before := w.seen.last
	switch {
	case !w.filtered.Load() || !deliverable(now):
		return false
	case before == nil: // if another replica asks for messages, it has looked before its first request
		return now.NumWaiting > 0
	}
	// A longer time between two looks means that one was missed. A backlog at both may have lost messages.
	connected := now.TimeStamp.Sub(before.TimeStamp) < 2*w.within(lookEvery)
	backlog := before.NumPending > 0 && now.NumPending > 0
	return connected && deliverable(before) && !backlog
}

// streamState asks for the stream's state, and sets w.maxAge. It returns the zero value, in which nothing seems
// expired, without Config.Stream, after an error, and for a work queue or interest stream, which removes messages as a
// matter of course.
func (w *expiryWatch) streamState(ctx context.Context) jetstream.StreamState {
	if w.Stream == nil {
		return jetstream.StreamState{}
	}
	info, err := w.Stream.Info(ctx)
	if err != nil || info.Config.Retention != jetstream.LimitsPolicy {
		return jetstream.StreamState{}
	}
	w.maxAge = info.Config.MaxAge
	return info.State
}

// save writes the queued spans of expired messages to inbox_expired, and then adds w.seen to the consumer's history if
// it has changed. The spans come first, because the newer history would hide them from the next replica. What fails is
// tried again after the next look, and not logged: the workers tell of a database that is unreachable.
func (w *expiryWatch) save(ctx context.Context) {
	for w.extended && len(w.expired) > 0 {
		s := <-w.expired
		if err := w.recordExpired(ctx, s); err != nil {
			w.queueExpired(s)
			return
		}
	}
	if !w.unsaved {
		return
	}
	if _, err := w.saveHistory(ctx, w.seen); err == nil {
		w.unsaved = false
		w.savedAt = time.Now()
	}
}
