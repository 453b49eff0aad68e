package monitor

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/relay/relay/internal/limits"
	"github.com/relay/relay/stream"
)

// Viewer looks at the stream over a connection of its own, and reads up to so many of the newest messages.
type Viewer interface {
	Look(ctx context.Context, newest int) (stream.View, error)
	Close()
}

// streamWatch looks at the stream while somebody looks at this relay: a person at the page, a program that asks for
// metrics, or the leader's own log. It keeps the connection between two looks. Only the page ever waits for an answer.
type streamWatch struct {
	ctx  context.Context // ends the looks
	open func(ctx context.Context) (Viewer, error)
	// recoveredAt returns when the relay last got over a fault.
	recoveredAt func() time.Time

	// One goroutine at most runs look. wanted starts it, and it ends after an error or after streamIdle.
	mu         sync.Mutex
	looking    bool           // that goroutine runs
	request    chan int       // holds at most one waiting request: the number of messages that the next look reads
	answered   chan struct{}  // closed and replaced at each answer or error
	dialledAt  time.Time      // when the goroutine was last started, and so began to connect
	answeredAt time.Time      // when the last answer or error came; zero if there is none
	answer     *stream.View   // of the last look; nil if that has failed
	err        error          // of the last look or attempt to connect
	owner      sync.WaitGroup // waits for the goroutine
}

const (
	newestMessages = 25 // on the page

	streamEvery    = 2 * time.Second  // from one look to the next
	streamFresh    = 10 * time.Second // the page shows no older answer: the next one comes soon
	streamAgain    = 30 * time.Second // after a failure
	streamIdle     = 90 * time.Second // nobody has asked for so long: the connection is closed; a leader's log asks each minute
	streamPatience = 20 * time.Second // for an answer, dialling included
)

// newStreamWatch returns a watch, which inspects the stream in the background on request, and the function that ends it
// and waits for its goroutine. open connects to NATS; if it is nil, no request is ever answered.
func newStreamWatch(ctx context.Context, open func(context.Context) (Viewer, error)) (w *streamWatch, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	w = &streamWatch{ctx: ctx, open: open, request: make(chan int, 1), answered: make(chan struct{})}
	w.recoveredAt = func() time.Time { return time.Time{} } // Monitor.Watch replaces it
	return w, func() {
		w.mu.Lock()
		cancel() // under mu, so that wanted starts no goroutine from here on
		w.mu.Unlock()
		w.owner.Wait()
	}
}

// wanted requests an inspection of the stream that also reads up to newest of its last messages, and does not wait for
// the answer. It starts the goroutine that answers requests, unless that runs. After an error it starts the goroutine
// again only once streamAgain has passed, or once the relay has recovered from a fault.
func (w *streamWatch) wanted(newest int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.queueRequest(newest)
	if w.looking || w.open == nil || w.ctx.Err() != nil {
		return
	}
	if w.outdated() { // the error is that of a connection from before the relay's recovery
		w.err = nil
		w.answeredAt = time.Time{}
	}
	backingOff := w.err != nil && time.Since(w.answeredAt) < cmp.Or(limits.Of(w.ctx).StreamBackoff, streamAgain)
	if !backingOff {
		w.looking = true
		w.dialledAt = time.Now()
		w.owner.Go(w.look)
	}
}

// queueRequest puts a request into w.request, merged with one that still waits there. The caller holds mu.
func (w *streamWatch) queueRequest(newest int) {
	select {
	case waiting := <-w.request:
		newest = max(newest, waiting)
	default:
	}
	w.request <- newest // it has room: only this function fills it
}

// outdated reports whether the error is that of a connection from before the relay last got over a fault, and so says
// nothing about the present. The caller holds mu.
func (w *streamWatch) outdated() bool { return w.err != nil && w.dialledAt.Before(w.recoveredAt()) }

// look is the watch's goroutine. It connects to NATS, and then inspects the stream once for each request, with a pause
// of streamEvery in between. It ends at the first error, when requests stop coming, or with the watch.
func (w *streamWatch) look() {
	var viewer Viewer
	err := w.withTimeout(func(ctx context.Context) (err error) {
		viewer, err = w.open(ctx)
		return err
	})
	if err != nil {
		w.storeAnswer(nil, err)
		return
	}
	defer viewer.Close()
	for {
		newest, more := w.next()
		if !more {
			return
		}
		var view stream.View
		err := w.withTimeout(func(ctx context.Context) (err error) {
			view, err = viewer.Look(ctx, newest)
			return err
		})
		w.storeAnswer(&view, err)
		if err != nil {
			return
		}
		select {
		case <-time.After(cmp.Or(limits.Of(w.ctx).StreamPause, streamEvery)):
		case <-w.ctx.Done():
		}
	}
}

func (w *streamWatch) withTimeout(do func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(w.ctx, streamPatience)
	defer cancel()
	return do(ctx)
}

// next waits for a request, and returns how many of the newest messages it asks for. more is false if the goroutine
// must end: the watch has ended, or no request has come for streamIdle.
//
// In the second case next clears looking, after a last check under mu. wanted starts no goroutine while looking is set,
// so a request that came just after the timeout would otherwise be left unanswered.
func (w *streamWatch) next() (newest int, more bool) {
	select {
	case newest = <-w.request:
		return newest, true
	case <-w.ctx.Done():
		return 0, false
	case <-time.After(streamIdle):
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	select {
	case newest = <-w.request: // somebody has asked just now
		return newest, true
	default:
		w.looking = false
		return 0, false
	}
}

// storeAnswer stores the result of an inspection of the stream with its time, and wakes those who wait for it. An error
// also discards the view and marks the goroutine as ended, so the caller must then return.
func (w *streamWatch) storeAnswer(view *stream.View, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.answeredAt = time.Now()
	w.answer = view
	w.err = err
	close(w.answered)
	w.answered = make(chan struct{})
	if err != nil {
		w.answer = nil
		w.looking = false
	}
}

// awaitFresh waits up to a second for the next answer about the stream, so that a first visit gets a whole page. It
// waits only if the watch's goroutine runs, and there is no answer yet or the last is too old to be shown.
func (w *streamWatch) awaitFresh(ctx context.Context) {
	w.mu.Lock()
	answered := w.answered
	worthWaiting := w.looking && time.Since(w.answeredAt) > streamFresh
	w.mu.Unlock()
	if worthWaiting {
		select {
		case <-answered:
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
	}
}

// last returns the last answer or error, and its time. Before the first answer both are nil.
func (w *streamWatch) last() (view *stream.View, at time.Time, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.outdated() {
		return nil, time.Time{}, nil
	}
	return w.answer, w.answeredAt, w.err
}
