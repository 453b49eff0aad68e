package sandbox

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/jackc/pglogrepl"
)

// Proxy forwards TCP connections from a local port to a target, and injects faults. It is safe for concurrent use.
//
// It knows the protocols of PostgreSQL and NATS, and recognises them by the first byte. On connections without TLS, a
// hook decides about every message; see [Proxy.OnPg] and [Proxy.OnNATS].
type Proxy struct {
	addr string
	wg   sync.WaitGroup // all goroutines: Close waits for them

	hookMu sync.Mutex // held while a hook runs: only one runs at a time

	mu       sync.Mutex
	target   string
	listener net.Listener // nil while connections are refused
	reserved reservation  // keeps the port meanwhile
	conns    map[*proxyConn]struct{}
	numbered int // number of the latest connection
	closed   bool
	delay    time.Duration
	gate     chan struct{} // closed while traffic may pass; Freeze replaces it by an open one
	released chan struct{} // Release closes and replaces it
	pgHook   func(PgMessage) Action
	natsHook func(NATSMessage) Action
}

// Action is a hook's decision about a message.
type Action int

// The possible decisions.
const (
	Forward       Action = iota // deliver the message
	Hold                        // hold the message, and all later ones in the same direction, until [Proxy.Release]
	Drop                        // never deliver the message
	CutConnection               // deliver all earlier messages, then reset the connection
)

// StartProxy starts a proxy to target (host:port) on a free port of 127.0.0.1. ctx bounds only the start.
func StartProxy(ctx context.Context, target string) (*Proxy, error) {
	l, reserved, err := listenReserved(ctx)
	if err != nil {
		return nil, fmt.Errorf("start proxy: %w", err)
	}
	p := &Proxy{
		addr: l.Addr().String(), target: target, listener: l, reserved: reserved, conns: map[*proxyConn]struct{}{},
		gate: make(chan struct{}), released: make(chan struct{}),
	}
	close(p.gate)
	p.wg.Go(func() { p.accept(l) })
	return p, nil
}

// accept takes connections until the listener is closed.
func (p *Proxy) accept(l net.Listener) {
	for {
		client, err := l.Accept()
		if err != nil {
			return
		}
		p.mu.Lock()
		if p.listener != l { // closed since: a Cut after that would miss this connection
			p.mu.Unlock()
			_ = client.Close()
			return
		}
		p.numbered++
		c := newProxyConn(p, p.numbered, client.(*net.TCPConn))
		p.conns[c] = struct{}{}
		p.wg.Go(c.run)
		p.mu.Unlock()
	}
}

// Addr returns the host:port that clients connect to.
func (p *Proxy) Addr() string { return p.addr }

// Connections returns the number of open connections, including those that hang in a frozen proxy.
func (p *Proxy) Connections() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.conns)
}

// SetTarget changes the target of new connections.
func (p *Proxy) SetTarget(addr string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.target = addr
}

// Cut resets all open connections, on both sides. The proxy still accepts new ones.
func (p *Proxy) Cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.conns {
		c.reset()
	}
}

// Refuse closes the proxy's port, so that new connections are refused, or opens it again. Open connections continue.
func (p *Proxy) Refuse(ctx context.Context, on bool) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || on == (p.listener == nil) {
		return nil
	}
	if on {
		l := p.listener
		p.listener = nil
		return stopListening(l)
	}
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, "tcp4", p.addr)
	if err != nil {
		return fmt.Errorf("open the proxy's port again: %w", err)
	}
	p.listener = l
	p.wg.Go(func() { p.accept(l) })
	return nil
}

// Freeze stops all traffic without closing a connection. New connections are accepted and hang.
func (p *Proxy) Freeze() {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-p.gate:
		p.gate = make(chan struct{})
	default: // frozen already
	}
}

// Silence stops the traffic of all open connections for good, without closing them. New connections work, as after a
// load balancer has forgotten the old ones.
func (p *Proxy) Silence() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.conns {
		c.silent.Store(true)
	}
}

// Thaw ends a Freeze.
func (p *Proxy) Thaw() {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-p.gate:
	default:
		close(p.gate)
	}
}

// Delay delivers everything that the proxy reads from now on d later, in both directions. This adds latency. It limits
// the throughput only to about 2 MB in each d.
func (p *Proxy) Delay(d time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.delay = d
}

// OnPg sets the hook for the messages of PostgreSQL connections; nil removes it. Hooks run one at a time, even for
// different connections, and may call any method except Close.
func (p *Proxy) OnPg(hook func(PgMessage) Action) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pgHook = hook
}

// OnNATS sets the hook for the messages of NATS connections; nil removes it. See [Proxy.OnPg].
func (p *Proxy) OnNATS(hook func(NATSMessage) Action) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.natsHook = hook
}

// Release delivers all messages that are held now.
func (p *Proxy) Release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	close(p.released)
	p.released = make(chan struct{})
}

// HoldConfirmAbove holds the first status update that confirms an LSN above lsn, with all messages behind it, and then
// closes the channel. After [Proxy.Release] nothing more is held. It replaces the hook of OnPg.
func (p *Proxy) HoldConfirmAbove(lsn pglogrepl.LSN) <-chan struct{} {
	hook, held := HoldFirst(func(m PgMessage) bool { return m.IsStatusUpdate() && m.Flush > lsn })
	p.OnPg(hook)
	return held
}

// Close closes the port, resets all connections and waits for all goroutines of the proxy.
// It can be called more than once.
func (p *Proxy) Close() error {
	p.mu.Lock()
	p.closed = true
	var err error
	if p.listener != nil {
		err = stopListening(p.listener)
		p.listener = nil
	}
	p.reserved.release()
	p.reserved = noReservation
	for c := range p.conns {
		c.reset()
	}
	p.mu.Unlock()
	p.wg.Wait()
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

func (p *Proxy) forget(c *proxyConn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.conns, c)
}

// state returns the delay for bytes that were just read, and the channel that releases them if they are held.
func (p *Proxy) state() (delay time.Duration, released <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.delay, p.released
}

func (p *Proxy) open() (gate <-chan struct{}, target string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.gate, p.target
}

func (p *Proxy) askPg(m PgMessage) Action     { return ask(p, &p.pgHook, m) }
func (p *Proxy) askNATS(m NATSMessage) Action { return ask(p, &p.natsHook, m) }

// ask returns the decision of a hook of the proxy. Without a hook every message passes.
func ask[M any](p *Proxy, field *func(M) Action, m M) Action {
	p.mu.Lock()
	hook := *field
	p.mu.Unlock()
	if hook == nil {
		return Forward
	}
	p.hookMu.Lock()
	defer p.hookMu.Unlock()
	return hook(m)
}

// HoldFirst makes a hook that holds the first message that matches, with all messages behind it, and then closes held.
// Several proxies can share the hook.
func HoldFirst[M any](matches func(M) bool) (hook func(M) Action, held <-chan struct{}) {
	signal := make(chan struct{})
	var mu sync.Mutex
	fired := false
	return func(m M) Action {
		mu.Lock()
		defer mu.Unlock()
		if fired || !matches(m) {
			return Forward
		}
		fired = true
		close(signal)
		return Hold
	}, signal
}
