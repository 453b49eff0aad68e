package publisher

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/stream"
)

// link is one connection to NATS. Its handlers run on goroutines of the client library and reach the epoch that uses it
// through an atomic pointer.
type link struct {
	nc    *nats.Conn
	epoch atomic.Pointer[epoch]
	dead  atomic.Bool
}

// requestAnswers bounds the queued answers to one request. The library's default allocates half a megabyte for each.
const requestAnswers = 64

// dialLink connects to NATS for publishing. Every asynchronous error of the connection goes to the link's fault.
func dialLink(ctx context.Context, cfg stream.ConnConfig) (*link, error) {
	l := &link{}
	// outbox.Event.Check has checked subjects and headers by stricter rules.
	nc, err := stream.Dial(ctx, cfg, nats.SkipSubjectValidation(), nats.SyncQueueLen(requestAnswers),
		nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { l.fault(err) }),
		nats.DisconnectErrHandler(func(_ *nats.Conn, err error) { l.fault(err) }),
		nats.ClosedHandler(func(*nats.Conn) { l.fault(nats.ErrConnectionClosed) }))
	if err != nil {
		return nil, err
	}
	l.nc = nc
	return l, nil
}

// fault fails the link's epoch, if there is one, with an error of the connection; nil means that it was closed. Unless
// the server only refused a subject, messages may be lost on the way, so the link is marked as dead and not used again.
func (l *link) fault(err error) {
	code := finding.Connection
	if errors.Is(err, nats.ErrPermissionViolation) {
		code = finding.Permission
	} else {
		l.dead.Store(true)
	}
	if err == nil {
		err = nats.ErrConnectionClosed
	}
	if e := l.epoch.Load(); e != nil {
		e.fail(&EpochError{Code: code, Text: err.Error(), cause: err})
	}
}
