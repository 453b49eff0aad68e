package watcher

import (
	"context"
	"errors"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/stream"
)

// broker keeps a connection to NATS between rounds. It belongs to one goroutine.
type broker struct {
	config stream.ConnConfig
	conn   *nats.Conn // nil until the first login has succeeded
}

// connect dials unless the connection is open.
func (b *broker) connect(ctx context.Context) error {
	if b.conn != nil && !b.conn.IsClosed() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
	defer cancel()
	conn, err := stream.DialAPI(ctx, b.config)
	if err != nil {
		return err
	}
	b.conn = conn
	return nil
}

// misconfigured reports whether an error of connect shows a wrong login, before any login has worked.
func (b *broker) misconfigured(err error) bool {
	refused := errors.Is(err, nats.ErrAuthorization) || errors.Is(err, nats.ErrNkeysNotSupported)
	return b.conn == nil && (refused || untrusted(err))
}

// reader returns a reader of all subjects, with the stream's present state. A filter could make the server search the
// stream, while its writers wait.
func (b *broker) reader(ctx context.Context, name string) (*stream.Reader, error) {
	if err := b.connect(ctx); err != nil {
		return nil, err
	}
	state, err := stream.Inspect(ctx, b.conn, b.config.JSDomain, name)
	if errors.Is(err, stream.ErrStreamMissing) {
		return nil, missingStreamError(name, err)
	}
	if err != nil {
		b.close() // this server may be cut off from its cluster, and the next connection can reach another one
		return nil, err
	}
	return &stream.Reader{Conn: b.conn, Domain: b.config.JSDomain, Stream: state, Subjects: ">"}, nil
}

func (b *broker) close() {
	if b.conn != nil {
		b.conn.Close()
	}
}
