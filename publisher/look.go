package publisher

import (
	"context"
	"errors"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/stream"
)

// Look finds out, without publishing, whether an epoch could begin now. It makes a connection, asks the server what
// this user may do, and asks for the stream. It returns when the stream was made, and its newest message, nil if there
// is none; in a shared stream, the newest under relay's subjects. The next epoch uses the connection. Look blocks for
// as long as the servers do, until ctx ends. Its errors are those of [Resume.Run].
func (p *Publisher) Look(ctx context.Context) (created time.Time, newest *stream.Message, err error) {
	s, newest, err := p.Probe(ctx)
	return s.Created, newest, err
}

// Probe finds out on a new connection, without publishing, whether an epoch could begin now. If so, it keeps the
// connection for the next epoch. It is [Publisher.Look], but returns the whole state of the stream.
func (p *Publisher) Probe(ctx context.Context) (s stream.State, newest *stream.Message, err error) {
	l, err := dialLink(ctx, p.cfg.Conn)
	if err != nil {
		return s, nil, err
	}
	if s, newest, err = p.cfg.usable(ctx, l.nc); err != nil {
		p.drop(l)
		return s, nil, err
	}
	p.adopt(l)
	return s, newest, nil
}

// usable returns an error if relay could not publish on the connection: the user lacks a permission, or the stream
// cannot be inspected or is unfit. It also returns the stream's state, and its newest message under relay's subjects as
// far as [stream.State.NewestUnder] finds one. Under the stream fence, any relay's message at the end goes first.
func (c Config) usable(ctx context.Context, nc *nats.Conn) (s stream.State, newest *stream.Message, err error) {
	if err := c.permitted(ctx, nc); err != nil {
		return s, nil, err
	}
	s, newest, err = stream.InspectNewest(ctx, nc, c.Conn.JSDomain, c.Stream)
	if err != nil {
		return s, nil, err
	}
	// Messages under other subjects are normally of no interest. But under the stream fence two relays interrupt each
	// other whatever their subjects, so there the caller gets any relay's message.
	anyRelay := newest != nil && newest.FromRelay() && c.fence(s) == stream.FenceStream
	if !anyRelay {
		newest = s.NewestUnder(ctx, nc, c.Conn.JSDomain, c.Template.String(), newest)
	}
	return s, newest, c.fit(s)
}

// permitted returns an error if the server says that this user lacks a right which relay needs. If the server does not
// tell, the first event shows it.
func (c Config) permitted(ctx context.Context, nc *nats.Conn) error {
	user, err := stream.AskUser(ctx, nc)
	if errors.Is(err, stream.ErrNoPermission) {
		return err
	}
	if err != nil {
		return nil //nolint:nilerr // the server does not tell
	}
	return user.Judge(stream.Publishes(c.Conn.JSDomain, c.Stream, c.Template.String()), c.Conn.Answers()).Err()
}
