package stream

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/nats-io/nats.go"
	"golang.org/x/net/proxy"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/limits"
	"github.com/relay/relay/internal/text/netfault"
)

const (
	dialTimeout  = 2 * time.Second // per server: TCP, TLS, sign-in
	writeTimeout = 2 * time.Second
	pingInterval = 3 * time.Second
	maxPings     = 2
)

// Dial makes a connection that never reconnects by itself: after a reconnection the client library would send its
// buffer, out of order. ctx bounds only the dialling. The error is a *finding.Error, without
// secrets. The options in extra override the others.
//
// If no configured server accepts the connection, Dial tries those that the cluster has announced to earlier
// connections with the same result of [ConnConfig.Resolve].
func Dial(ctx context.Context, cfg ConnConfig, extra ...nats.Option) (*nats.Conn, error) {
	cfg, err := cfg.Resolve()
	if err != nil { // a file has changed since the start
		return nil, &finding.Error{Code: finding.NATSUnreachable, Err: err}
	}
	nc, err := cfg.connect(ctx, cfg.URL, "", extra)
	if err == nil {
		cfg.peers.watch(nc, "")
		return nc, nil
	}
	for _, p := range cfg.peers.all() {
		if nc := cfg.connectPeer(ctx, p, extra); nc != nil {
			cfg.peers.watch(nc, p.seed)
			return nc, nil
		}
	}
	return nil, err
}

// connectPeer connects to a server that the cluster has announced, or returns nil. It has no error, because Dial
// reports that of the configured servers.
func (c ConnConfig) connectPeer(ctx context.Context, p peer, extra []nats.Option) *nats.Conn {
	server := p.url(c.URL)
	if server == "" || ctx.Err() != nil {
		return nil
	}
	nc, err := c.connect(ctx, server, p.address, extra)
	if err != nil {
		return nil
	}
	if nc.ConnectedClusterName() != p.cluster { // an address can be reassigned
		nc.SetDisconnectErrHandler(nil) // the caller's handlers are about the connection that it gets
		nc.SetClosedHandler(nil)
		nc.Close()
		return nil
	}
	return nc
}

// DialAPI is [Dial] for a connection that only makes requests. Its synchronous subscriptions queue few messages: the
// library's default allocates 512 KiB for each request.
func DialAPI(ctx context.Context, cfg ConnConfig) (*nats.Conn, error) {
	return Dial(ctx, cfg, nats.SyncQueueLen(64))
}

// connect connects to one of urls. address, unless it is empty, is dialled in place of their hosts.
func (c ConnConfig) connect(ctx context.Context, urls, address string, extra []nats.Option) (*nats.Conn, error) {
	timeout := cmp.Or(limits.Of(ctx).Connect, dialTimeout)
	dialer, err := newDialer(ctx, c.socksProxy, timeout)
	if err != nil {
		return nil, c.unreachable(err, "")
	}
	dialer.address = address
	if c.Dial != nil {
		dialer.dial = c.Dial
	}
	opts, err := c.options()
	if err != nil {
		return nil, c.unreachable(err, c.loginFix())
	}
	opts = append(opts, nats.Timeout(timeout), nats.SetCustomDialer(dialer), nats.SkipHostLookup())
	nc, err := nats.Connect(urls, append(opts, extra...)...)
	dialer.release() // from here on, the end of ctx no longer closes the connection
	if cause := context.Cause(ctx); cause != nil {
		if nc != nil {
			nc.Close()
		}
		return nil, c.unreachable(cause, "")
	}
	if err != nil {
		return nil, c.explain(err, dialer.lastErr(), timeout)
	}
	return nc, nil
}

// options returns the options of nats.go for a connection that never reconnects, with the configured login and TLS.
func (c ConnConfig) options() ([]nats.Option, error) {
	opts := []nats.Option{
		nats.Name(c.Name), nats.NoReconnect(), nats.RetryOnFailedConnect(false),
		nats.FlusherTimeout(cmp.Or(c.WriteTimeout, writeTimeout)), nats.PingInterval(pingInterval), nats.MaxPingsOutstanding(maxPings),
		nats.PermissionErrOnSubscribe(true),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}), // the default writes to stderr
	}
	switch {
	case c.Nkey != "", c.Creds != "":
		opt, err := c.keyOption()
		if err != nil {
			return nil, err
		}
		opts = append(opts, opt)
	case c.User != "":
		opts = append(opts, nats.UserInfo(c.User, c.Password))
	case c.Token != "":
		opts = append(opts, nats.Token(c.Token))
	}
	if c.TLSCert != "" || c.TLSCA != "" {
		opts = append(opts, c.tlsOption())
	}
	if c.TLSFirst {
		opts = append(opts, nats.TLSHandshakeFirst())
	}
	if c.InboxPrefix != "" {
		opts = append(opts, nats.CustomInboxPrefix(c.InboxPrefix))
	}
	return opts, nil
}

const (
	signInFix = "check --nats-creds, --nats-nkey, --nats-user and --nats-password, or --nats-token"
	tlsFix    = "check --nats-tls-ca (the authority that signed the server's certificate), --nats-tls-cert and --nats-tls-key"
)

// unreachable returns the error of a failed connection.
func (c ConnConfig) unreachable(err error, fix string) error {
	text := fmt.Sprintf("cannot connect to NATS at %s: %v", c.Servers(), err)
	return &finding.Error{Code: finding.NATSUnreachable, Err: err, Text: text, Fix: fix}
}

// explain turns the error of a failed connect into a *finding.Error with a fix for its cause. nats.go replaces the
// error of a refused connection by "no servers available"; dialErr is the original error. timeout is the time that each
// server had to answer.
func (c ConnConfig) explain(err, dialErr error, timeout time.Duration) error {
	fix := "check --nats-url"
	if system, ok := errors.AsType[*os.SyscallError](dialErr); ok {
		dialErr = system.Err // without the address, which unreachable adds
	}
	switch {
	case errors.Is(err, nats.ErrNoServers) && dialErr != nil:
		err = dialErr
		fix = "start the server, or check --nats-url"
	case isLoginError(err):
		fix = c.loginFix()
	case errors.Is(err, nats.ErrSecureConnWanted):
		fix = "the server has no TLS: use a nats:// URL and no --nats-tls-* flags"
	case isTLSError(err):
		fix = tlsFix
	case isConnectionLimit(err):
		fix = "the server or the account is at its limit of connections: close some, or raise max_connections"
	case errors.Is(err, io.EOF), errors.Is(err, syscall.EPIPE), errors.Is(err, syscall.ECONNRESET):
		// A full server closes so soon that its reason can get lost.
		fix = "the server has closed the connection, perhaps at its limit of connections: read its log, or check --nats-url"
	case netfault.IsDNSOutage(err):
		fix = netfault.DNSOutageFix
	case errors.As(err, new(*net.DNSError)):
		fix = "check the host in --nats-url"
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, nats.ErrTimeout):
		err = &silentError{cause: err, waited: timeout}
		fix = "is this the port of a NATS server (4222 by default), and is it alive? check --nats-url; " +
			"a server with handshake_first needs --nats-tls-first"
	}
	return c.unreachable(err, fix)
}

// isLoginError reports whether the server has refused the credentials, or their kind.
func isLoginError(err error) bool {
	return errors.Is(err, nats.ErrAuthorization) || errors.Is(err, nats.ErrAuthExpired) ||
		errors.Is(err, nats.ErrAuthRevoked) || errors.Is(err, nats.ErrAccountAuthExpired) ||
		errors.Is(err, nats.ErrNkeysNotSupported)
}

// errServerFull matches the server's own words at a connect, for which nats.go has no sentinel. Its errors of the
// protocol compare themselves by text.
var errServerFull = errors.New("nats: maximum connections exceeded")

// isConnectionLimit reports whether the server or the account takes no further connection.
func isConnectionLimit(err error) bool {
	return errors.Is(err, errServerFull) || errors.Is(err, nats.ErrMaxAccountConnectionsExceeded)
}

// isTLSError reports whether a certificate or the TLS handshake has failed, or the server requires TLS.
func isTLSError(err error) bool {
	return errors.As(err, new(x509.UnknownAuthorityError)) || errors.As(err, new(x509.HostnameError)) ||
		errors.As(err, new(x509.CertificateInvalidError)) || errors.As(err, new(tls.RecordHeaderError)) ||
		errors.As(err, new(tls.AlertError)) || netfault.IsTLSAlert(err) ||
		errors.Is(err, nats.ErrTLS) || errors.Is(err, nats.ErrSecureConnRequired)
}

// silentError is the error of a server that accepts a connection and sends nothing. The text of the cause contains a
// local port that changes each time, which would make each line of the log different.
type silentError struct {
	cause  error
	waited time.Duration
}

func (e *silentError) Error() string { return "no answer within " + e.waited.String() }

func (e *silentError) Unwrap() error { return e.cause }

// dialer makes the network connections for nats.go. The end of ctx closes them, until release is called.
type dialer struct {
	ctx  context.Context //nolint:containedctx // nats.CustomDialer takes none
	dial func(ctx context.Context, network, addr string) (net.Conn, error)

	address string // overrides the one that nats.go asks for

	mu    sync.Mutex
	err   error         // of the last attempt
	stops []func() bool // each keeps ctx from closing one connection
}

// newDialer returns a dialer that connects directly, or through socksProxy, a URL from a context of the nats CLI,
// unless that is empty.
func newDialer(ctx context.Context, socksProxy string, timeout time.Duration) (*dialer, error) {
	direct := &net.Dialer{Timeout: timeout}
	d := &dialer{ctx: ctx, dial: direct.DialContext}
	if socksProxy == "" {
		return d, nil
	}
	u, err := url.Parse(socksProxy)
	if err != nil {
		return nil, errors.New("socks_proxy of the context is not a URL")
	}
	through, err := proxy.FromURL(u, direct)
	if err != nil {
		return nil, fmt.Errorf("socks_proxy of the context: %w", err)
	}
	d.dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		if cd, ok := through.(proxy.ContextDialer); ok {
			return cd.DialContext(ctx, network, addr)
		}
		return through.Dial(network, addr)
	}
	return d, nil
}

// Dial implements nats.CustomDialer. It connects to d.address, if that is set, and else to addr. It keeps the error for
// lastErr, because nats.go hides it. The end of d.ctx closes the connection, until release is called.
func (d *dialer) Dial(network, addr string) (net.Conn, error) {
	conn, err := d.dial(d.ctx, network, cmp.Or(d.address, addr))
	d.mu.Lock()
	defer d.mu.Unlock()
	d.err = err
	if err == nil {
		d.stops = append(d.stops, context.AfterFunc(d.ctx, func() { _ = conn.Close() }))
	}
	return conn, err
}

// release keeps the end of ctx from closing the connections that were made so far.
func (d *dialer) release() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, stop := range d.stops {
		stop()
	}
}

func (d *dialer) lastErr() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.err
}
