package monitor

import (
	"context"
	"sync"
	"time"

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
	mu        sync.Mutex
	looking   bool           // that goroutine runs
	request   chan int       // holds at most one waiting request: the number of messages that the next look reads
	answered  chan struct{}  // closed and replaced at each answer or error
	dialledAt time.Time      // when the goroutine was last started, and so began to connect
	askedAt   time.Time      // when the last answer or error came; zero if there is none
	answer    *stream.View   // of the last look; nil if that has failed
	err       error          // of the last look or attempt to connect
	owner     sync.WaitGroup // waits for the goroutine
}

const (
	newestMessages = 25 // on the page

	streamEvery    = 2 * time.Second  // from one look to the next
	streamFresh    = 10 * time.Second // the page shows no older answer: the next one comes soon
	streamAgain    = 30 * time.Second // after a failure
	streamIdle     = 90 * time.Second // nobody has asked for so long: the connection is closed; a leader's log asks each minute
	streamPatience = 20 * time.Second // for an answer, dialling included
)

// newStreamWatch returns a watch and the function that ends it. Without open it never looks.
func newStreamWatch(ctx context.Context, open func(context.Context) (Viewer, error)) (w *streamWatch, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	w = &streamWatch{ctx: ctx, open: open, request: make(chan int, 1), answered: make(chan struct{})}
	w.recoveredAt = func() time.Time { return time.Time{} }
	return w, func() {
		w.mu.Lock()
		cancel() // no look begins from here on
		w.mu.Unlock()
		w.owner.Wait()
	}
}

// wanted asks for a look that reads up to so many of the newest messages, and does not wait for it. It starts the
// goroutine unless that runs. After an error it does so only once streamAgain has passed, or the relay has got over a
// fault.
func (w *streamWatch) wanted(newest int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	select { // a request that still waits is merged with this one
	case before := <-w.request:
		newest = max(newest, before)
	default:
	}
	w.request <- newest // it has room: only this function fills it
	if w.looking || w.open == nil || w.ctx.Err() != nil {
		return
	}
	if w.outdated() {
		w.err = nil
		w.askedAt = time.Time{}
	}
	if w.err == nil || time.Since(w.askedAt) >= streamAgain {
		w.looking = true
		w.dialledAt = time.Now()
		w.owner.Go(w.look)
	}
}

// outdated reports whether the error is that of a connection from before the relay last got over a fault, and so says
// nothing about the present. The caller holds mu.
func (w *streamWatch) outdated() bool { return w.err != nil && w.dialledAt.Before(w.recoveredAt()) }

// look is the watch's goroutine. It connects, and then answers one request after the other, streamEvery apart, until
// nobody asks for more or a look fails.
func (w *streamWatch) look() {
	var viewer Viewer
	err := w.withTimeout(func(ctx context.Context) (err error) {
		viewer, err = w.open(ctx)
		return err
	})
	if err != nil {
		w.tell(nil, err)
		return
	}
	defer viewer.Close()
	for newest, more := w.next(); more; newest, more = w.next() {
		var view stream.View
		err := w.withTimeout(func(ctx context.Context) (err error) {
			view, err = viewer.Look(ctx, newest)
			return err
		})
		w.tell(&view, err)
		if err != nil {
			return
		}
		select {
		case <-time.After(streamEvery):
		case <-w.ctx.Done():
		}
	}
}

func (w *streamWatch) withTimeout(do func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(w.ctx, streamPatience)
	defer cancel()
	return do(ctx)
}

// next waits for a request. It reports false when none comes for streamIdle, or when the watch ends. Before it gives
// up, it checks once more under mu: wanted starts no goroutine while looking is set, so a request from that moment
// would be left unanswered.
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

// tell stores the result of a look, and wakes those who wait for it. After an error the goroutine must end.
func (w *streamWatch) tell(view *stream.View, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.askedAt = time.Now()
	w.answer = view
	w.err = err
	close(w.answered)
	w.answered = make(chan struct{})
	if err != nil {
		w.answer = nil
		w.looking = false
	}
}

// awaitFresh waits briefly for a running request if there is no answer to show, so that a first visit gets a whole
// page.
func (w *streamWatch) awaitFresh(ctx context.Context) {
	w.mu.Lock()
	answered := w.answered
	coming := w.looking && time.Since(w.askedAt) > streamFresh
	w.mu.Unlock()
	if coming {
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
	return w.answer, w.askedAt, w.err
}
