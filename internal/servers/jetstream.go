package servers

import (
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// JetStream returns the client library's API for the configured domain or prefix.
func (s Config) JetStream(nc *nats.Conn) (jetstream.JetStream, error) {
	switch {
	case s.NATS.JSAPIPrefix != "":
		return jetstream.NewWithAPIPrefix(nc, s.NATS.JSAPIPrefix)
	case s.NATS.JSDomain != "":
		return jetstream.NewWithDomain(nc, s.NATS.JSDomain)
	}
	return jetstream.New(nc)
}
