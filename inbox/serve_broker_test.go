package inbox

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/sandbox"
)

// callout refuses every login while it is down, as a server does whose auth callout does not answer.
type callout struct {
	down    atomic.Bool
	refused atomic.Int32
}

func (c *callout) Check(server.ClientAuthentication) bool {
	if c.down.Load() {
		c.refused.Add(1)
		return false
	}
	return true
}

func TestRefusedReconnectionEndsServeUnlessIgnored(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	open := func(t *testing.T) (*consumerWorld, *callout) {
		t.Parallel()
		logins := &callout{}
		broker := sandbox.NATSServer(t, &server.Options{JetStream: true, StoreDir: t.TempDir(), CustomClientAuthentication: logins})
		m := openConsumerWorldOn(t, broker.Addr().String())
		m.publishNumbered(0, 1)
		return m, logins
	}
	t.Run("by default", func(t *testing.T) {
		m, logins := open(t)
		ctx, cancel := context.WithTimeout(m.consumerContext(), sandbox.Stretch(limit))
		defer cancel()
		cut := func(Message, Outcome) {
			logins.down.Store(true)
			m.natsProxy.Cut()
		}
		err := Serve(ctx, m.service(Service{Config: Config{Log: sandbox.Logger(t), Observe: cut}}))
		if !errors.Is(err, nats.ErrAuthorization) {
			t.Errorf("Serve returns %v", err)
		}
	})
	t.Run("with the manual's option", func(t *testing.T) {
		m, logins := open(t)
		m.serve(Service{NATSOptions: []nats.Option{nats.IgnoreAuthErrorAbort()}})
		m.settled()
		logins.down.Store(true)
		m.natsProxy.Cut()
		sandbox.WaitFor(t, limit, "four logins are refused", func() (bool, error) { return logins.refused.Load() >= 4, nil })
		logins.down.Store(false)
		m.publishNumbered(1, 1)
		m.expect(2, 1)
	})
}
