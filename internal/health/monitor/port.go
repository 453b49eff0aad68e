package monitor

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/relay/relay/finding"
)

// Limits for the clients of the port. The leader has one processor and a few hundred files: no client may slow it or
// stop it.
const (
	portConnections = 64               // one more closes the connection that has been idle longest
	portRequest     = 5 * time.Second  // to send a request
	portAnswer      = 30 * time.Second // to take the answer
	portIdle        = time.Minute      // between two requests: longer than most scrapers pause
	portScrapes     = 2                // of /metrics at once: one costs as much as some thousand events
	portRetry       = 5 * time.Second  // between two tries to get a port that is taken
)

// port serves the page, the probes and the metrics.
type port struct {
	address  string // "": nowhere
	log      *slog.Logger
	listener net.Listener // nil: nowhere, or not yet
}

// OpenPort listens on the address of probes, metrics and page, before relay connects to a server; "" means nowhere. An
// address that the operator has chosen must be free. The default address can belong to another relay on this host: then
// the port is returned without a listener, and Serve waits for it.
func OpenPort(ctx context.Context, address string, chosen bool, log *slog.Logger) (*port, error) {
	p := &port{address: address, log: log}
	if address == "" {
		return p, nil
	}
	const fix = "choose another address with --listen, or none: --listen ''"
	err := p.listen(ctx)
	switch {
	case err == nil:
	case chosen:
		return nil, &finding.Error{
			Code: finding.PortTaken, Err: fmt.Errorf("cannot listen on %s: %w", address, err),
			Fix: fix,
		}
	default:
		log.Warn("no health and no metrics from this relay yet: the default port is taken, trying again",
			"code", finding.PortTaken, "address", address, "reason", err, "fix", fix)
	}
	return p, nil
}

func (p *port) listen(ctx context.Context) (err error) {
	var lc net.ListenConfig
	p.listener, err = lc.Listen(ctx, "tcp", p.address)
	return err
}

// Serve answers HTTP requests in the background until stop is called. If OpenPort has found the port taken, it first
// retries until the port is free. Without an address it does nothing.
func (p *port) Serve(ctx context.Context, h http.Handler) (stop func()) {
	if p.address == "" {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx)) // a relay that drains still answers
	server := &http.Server{
		ReadTimeout: portRequest, WriteTimeout: portAnswer, IdleTimeout: portIdle, ConnState: (&connLimiter{}).changed,
		ErrorLog: log.New(portLog{p.log}, "", 0), //nolint:forbidigo // the server takes no other; it ends in the injected one
	}
	var owner sync.WaitGroup
	owner.Go(func() {
		if !p.awaitListener(ctx) {
			return
		}
		server.Handler = guarded(h, p.listener.Addr())
		p.log.Info("health and metrics", "url", "http://"+p.listener.Addr().String())
		if err := server.Serve(p.listener); !errors.Is(err, http.ErrServerClosed) {
			p.log.Error("health and metrics are gone", "code", finding.PortTaken, "address", p.address, "reason", err)
		}
	})
	return func() {
		cancel()
		_ = server.Close() // a relay that has stopped answers nobody
		owner.Wait()
	}
}

// awaitListener tries to listen every portRetry until the port has a listener. It reports false if ctx ends first.
func (p *port) awaitListener(ctx context.Context) bool {
	for p.listener == nil {
		select {
		case <-ctx.Done():
			return false
		case <-time.After(portRetry):
			_ = p.listen(ctx) // after an error the listener stays nil, and the loop tries again
		}
	}
	return true
}

// portLog logs the errors of the HTTP server.
type portLog struct{ log *slog.Logger }

// Write logs one line.
func (l portLog) Write(line []byte) (int, error) {
	l.log.Warn("the port for health and metrics has a problem", "code", finding.PortTaken, "reason", strings.TrimSpace(string(line)))
	return len(line), nil
}

// connLimiter limits the connections. It always accepts a new one, so that a client with many connections cannot keep a
// probe out.
type connLimiter struct {
	mu  sync.Mutex
	all []net.Conn // ordered by their last change of state, the oldest first
}

// changed is the hook for http.Server.ConnState that limits the open connections to portConnections. Each change of
// state moves a connection to the end of the list, so the first has gone longest without one, and is closed if there
// are too many.
func (c *connLimiter) changed(conn net.Conn, state http.ConnState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.all = slices.DeleteFunc(c.all, func(other net.Conn) bool { return other == conn })
	if state == http.StateClosed || state == http.StateHijacked {
		return
	}
	c.all = append(c.all, conn)
	if len(c.all) > portConnections {
		_ = c.all[0].Close()
		c.all = c.all[1:]
	}
}

// guarded protects a loopback address from DNS rebinding: a website can point its own name at this host, and a browser
// here would let it read the answers. So a request must name an IP address or localhost. Probes and metrics
// are exempt: scrapers and local proxies ask by host name, and neither answer has a payload.
func guarded(h http.Handler, at net.Addr) http.Handler {
	address, err := netip.ParseAddrPort(at.String())
	local := err == nil && address.Addr().IsLoopback()
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		rw.Header().Set("X-Content-Type-Options", "nosniff")
		exempt := slices.Contains([]string{"/livez", "/readyz", "/metrics"}, r.URL.Path)
		if local && !exempt && !localName(r.Host) {
			http.Error(rw, "ask by address or as localhost", http.StatusForbidden)
			return
		}
		h.ServeHTTP(rw, r)
	})
}

func localName(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	_, err := netip.ParseAddr(strings.Trim(host, "[]"))
	return err == nil || strings.EqualFold(host, "localhost")
}
