package sandbox

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/nats-io/nats-server/v2/server"
)

// NATSConfig configures a temporary NATS server.
type NATSConfig struct {
	Port        int           // 0: a free one
	StoreDir    string        // folder for the streams; empty: a temporary one
	MaxPayload  int32         // bytes; 0: the server's default, 1 MiB
	SyncAlways  bool          // sync every message to disk before it is acked
	SyncEvery   time.Duration // time between two syncs to disk; 0: the server's default, 2 minutes
	NoJetStream bool          // a NATS server without JetStream
	Username    string        // empty: no authentication
	Password    string

	// TLSFile is a file of [WriteKeyPair], with which the server encrypts the connections of clients and of other nodes.
	// Not with Binary.
	TLSFile string

	// Binary is a nats-server executable to run instead of the embedded version. Not for [StartNATS].
	Binary string

	Node *Node `json:",omitempty"` // set by [StartNATSCluster]

	// Configure may change the server's options before each start. Only for [StartNATS].
	Configure func(*server.Options) `json:"-"`
	Logger    *slog.Logger          `json:"-"` // nil: discard
}

const (
	natsReadyLimit = 20 * time.Second // includes the recovery of the streams
	natsTries      = 5                // each with another port
)

// NATS is a NATS server in this process. It is safe for concurrent use.
type NATS struct {
	cfg    NATSConfig
	folder *folder // nil if the caller has chosen the store

	mu     sync.Mutex
	srv    *server.Server // the last one started
	closed bool
}

// StartNATS starts a NATS server in this process, with JetStream on files. ctx bounds only the start.
func StartNATS(ctx context.Context, cfg NATSConfig) (*NATS, error) {
	n := &NATS{cfg: cfg}
	var err error
	n.folder, err = n.cfg.prepare(ctx)
	if err != nil {
		return nil, err
	}
	err = n.cfg.withPort(ctx, func() error { return n.Start(ctx) })
	if err != nil {
		return nil, errors.Join(err, n.Close())
	}
	return n, nil
}

// prepare sets the defaults for the logger and the store. It returns the store's folder if it has made one.
func (cfg *NATSConfig) prepare(ctx context.Context) (*folder, error) {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.StoreDir != "" || cfg.NoJetStream {
		return nil, nil
	}
	dir, err := newFolder(ctx, account{}, cfg.Logger)
	if err != nil {
		return nil, err
	}
	cfg.StoreDir = dir.path
	return dir, nil
}

// withPort chooses a free port, unless one is configured, and calls start. If another program takes the port before the
// server does, withPort tries again with the next one.
func (cfg *NATSConfig) withPort(ctx context.Context, start func() error) error {
	if cfg.Port != 0 {
		return start()
	}
	for try := 1; ; try++ {
		port, err := freePort(ctx)
		if err != nil {
			return err
		}
		cfg.Port = port
		err = start()
		if err == nil || try == natsTries || !portTaken(ctx, port) {
			return err
		}
	}
}

// url returns the address for clients.
func (cfg *NATSConfig) url() string {
	auth := ""
	if cfg.Username != "" {
		auth = cfg.Username + ":" + cfg.Password + "@"
	}
	return fmt.Sprintf("nats://%s%s:%d", auth, loopback, cfg.Port)
}

// run starts a server and waits until it accepts clients.
func (cfg *NATSConfig) run(ctx context.Context) (*server.Server, error) {
	opts := &server.Options{
		Host: loopback, Port: cfg.Port, NoSigs: true, MaxPayload: cfg.MaxPayload,
		JetStream: !cfg.NoJetStream, StoreDir: cfg.StoreDir, SyncAlways: cfg.SyncAlways, SyncInterval: cfg.SyncEvery,
		Username: cfg.Username, Password: cfg.Password,
		AuthTimeout: Patience.Seconds(), TLSTimeout: Patience.Seconds(), // by default a client has 2 s for each
	}
	if cfg.Node != nil {
		if err := cfg.Node.configure(opts); err != nil {
			return nil, fmt.Errorf("start NATS: %w", err)
		}
	}
	if cfg.TLSFile != "" {
		if err := encryptNATS(opts, cfg.TLSFile); err != nil {
			return nil, fmt.Errorf("start NATS: %w", err)
		}
	}
	if cfg.Configure != nil {
		cfg.Configure(opts)
	}
	if portTaken(ctx, cfg.Port) { // the server would only log that
		return nil, fmt.Errorf("start NATS: port %d is taken", cfg.Port)
	}
	srv, err := server.NewServer(opts)
	if err != nil {
		return nil, fmt.Errorf("start NATS: %w", err)
	}
	log := &natsLog{log: cfg.Logger}
	srv.SetLoggerV2(log, false, false, false)
	srv.Start()
	err = poll(ctx, natsReadyLimit, func() (bool, error) {
		if err := log.fatal(); err != nil {
			return true, err
		}
		return srv.ReadyForConnections(time.Millisecond), nil
	})
	if err == nil && !cfg.NoJetStream && !srv.JetStreamEnabled() {
		err = errors.Join(errors.New("JetStream is off"), log.fatal())
	}
	if err != nil {
		srv.Shutdown()
		srv.WaitForShutdown()
		return nil, fmt.Errorf("start NATS on port %d: %w", cfg.Port, err)
	}
	return srv, nil
}

// Start starts the server again, with the same port and store. It does nothing while the server runs.
func (n *NATS) Start(ctx context.Context) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return errors.New("start NATS: it was closed")
	}
	if n.srv != nil && n.srv.Running() {
		return nil
	}
	// A child between fork and exec keeps the stopped server's listener open for a moment. run reports a port that stays taken.
	_ = poll(ctx, time.Second, func() (bool, error) { return !portTaken(ctx, n.cfg.Port), nil })
	srv, err := n.cfg.run(ctx)
	if err != nil {
		return err
	}
	n.srv = srv
	return nil
}

// Stop shuts the server down and waits for its end. The store remains.
func (n *NATS) Stop() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.stop()
}

func (n *NATS) stop() {
	if n.srv != nil {
		n.srv.Shutdown()
		n.srv.WaitForShutdown()
	}
}

// Close stops the server and removes its store, unless the caller has chosen the store. It can be called more than
// once.
func (n *NATS) Close() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return nil
	}
	n.closed = true
	n.stop()
	if n.folder == nil {
		return nil
	}
	return n.folder.remove()
}

// URL returns the address for clients, with user and password if they are configured. Stop and Start do not change it.
func (n *NATS) URL() string { return n.cfg.url() }

// Addr returns host:port, for a proxy.
func (n *NATS) Addr() string { return fmt.Sprintf("%s:%d", loopback, n.cfg.Port) }

// Server returns the server that was started last.
func (n *NATS) Server() *server.Server {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.srv
}

// natsLog passes the server's log to slog. It keeps the last fatal message, because an embedded server reports a failed
// start only in its log. It is safe for concurrent use.
type natsLog struct {
	log *slog.Logger

	mu   sync.Mutex
	last error
}

func (l *natsLog) fatal() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.last
}

func (l *natsLog) Fatalf(format string, v ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last = fmt.Errorf(format, v...)
	l.log.Error(l.last.Error())
}

func (l *natsLog) Errorf(format string, v ...any)  { l.log.Error(fmt.Sprintf(format, v...)) }
func (l *natsLog) Warnf(format string, v ...any)   { l.log.Warn(fmt.Sprintf(format, v...)) }
func (l *natsLog) Noticef(format string, v ...any) { l.log.Debug(fmt.Sprintf(format, v...)) }
func (l *natsLog) Debugf(format string, v ...any)  { l.log.Debug(fmt.Sprintf(format, v...)) }
func (l *natsLog) Tracef(format string, v ...any)  { l.log.Debug(fmt.Sprintf(format, v...)) }
