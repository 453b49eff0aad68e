package inbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/inboxdb"
	"github.com/relay/relay/internal/limits"
)

// A silent server is left after 4 to 6 s. The client's defaults take as many minutes.
const (
	pingInterval  = 2 * time.Second
	maxPings      = 2
	writeTimeout  = 5 * time.Second // a write that blocks also blocks the pings
	reconnectWait = 500 * time.Millisecond
)

// connect opens a NATS connection that notices a silent server within seconds, and reconnects for ever. NATSOptions can
// override that. The connection's asynchronous errors go to errorLog.
func (s Service) connect(ctx context.Context, log, errorLog *slog.Logger) (*nats.Conn, error) {
	options := []nats.Option{
		nats.Name(s.Name), nats.MaxReconnects(-1), nats.ReconnectWait(reconnectWait),
		nats.Timeout(cmp.Or(limits.Of(ctx).Connect, nats.DefaultTimeout)),
		nats.PingInterval(pingInterval), nats.MaxPingsOutstanding(maxPings),
		nats.FlusherTimeout(writeTimeout), nats.ReconnectOnFlusherError(), nats.NoCallbacksAfterClientClose(),
		nats.DisconnectErrHandler(func(_ *nats.Conn, err error) {
			log.Warn("the connection to NATS is lost, reconnecting", "reason", err)
		}),
		nats.ReconnectHandler(func(nc *nats.Conn) { log.Info("reconnected to NATS", "server", nc.ConnectedAddr()) }),
		nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) {
			errorLog.Warn("NATS reports an error", "reason", err)
		}),
	}
	nc, err := nats.Connect(s.NATSURL, append(options, s.NATSOptions...)...)
	if errors.As(err, new(*url.Error)) { // its text has the URL, with the password
		return nil, configError("NATSURL is not a URL")
	}
	if err != nil {
		return nil, fmt.Errorf("connect to NATS: %w", err)
	}
	return nc, nil
}

// brokerDown tells a NATS server that may come back, or a cluster without a leader, from one that refuses these
// credentials or settings.
func brokerDown(err error) bool {
	if errors.Is(err, nats.ErrPermissionViolation) || errors.Is(err, nats.ErrConnectionClosed) {
		return false
	}
	if refused, ok := errors.AsType[*jetstream.APIError](err); ok {
		notEnabled := refused.ErrorCode == jetstream.JSErrCodeJetStreamNotEnabledForAccount
		return refused.Code == http.StatusServiceUnavailable && !notEnabled
	}
	transient := []error{
		nats.ErrNoServers, nats.ErrTimeout, nats.ErrNoResponders, nats.ErrDisconnected, nats.ErrMaxConnectionsExceeded,
	}
	isTransient := slices.ContainsFunc(transient, func(target error) bool { return errors.Is(err, target) })
	return isTransient || inboxdb.NetworkDown(err)
}

// withRefusal adds the cause that NATS reports only to the connection: a request without permission merely times out,
// and credentials that are refused at a reconnection close the connection.
func withRefusal(nc *nats.Conn, err error) error {
	last := nc.LastError()
	if err != nil && last != nil && (nc.IsClosed() || errors.Is(last, nats.ErrPermissionViolation)) {
		return fmt.Errorf("%w: %w", err, last)
	}
	return err
}
