package sandbox

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"sync"
	"syscall"
)

const (
	childEnv  = "RELAY_SANDBOX_CHILD"  // tells this executable which server it is, in a child process
	configEnv = "RELAY_SANDBOX_CONFIG" // that server's configuration, as JSON
	natsChild = "nats"
	readyLine = "relay-sandbox: ready\n" // the child prints this line when the server accepts clients
)

// Main runs a NATS server and never returns, if [StartNATSProcess] or [StartNATSCluster] has started this process. A
// program that uses these functions must call Main first in main or TestMain.
func Main() {
	switch kind := os.Getenv(childEnv); kind {
	case "":
		return
	case natsChild:
		if err := serveNATS(os.Getenv(configEnv)); err != nil {
			_, _ = io.WriteString(os.Stderr, err.Error()+"\n")
			os.Exit(1)
		}
		os.Exit(0)
	default:
		_, _ = fmt.Fprintf(os.Stderr, "%s=%s: want %s\n", childEnv, kind, natsChild)
		os.Exit(1)
	}
}

// serveNATS runs a NATS server until SIGTERM, SIGINT or the end of the standard input,
// which closes when the parent ends.
func serveNATS(config string) error {
	var cfg NATSConfig
	if err := json.Unmarshal([]byte(config), &cfg); err != nil {
		return fmt.Errorf("read %s: %w", configEnv, err)
	}
	cfg.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	srv, err := cfg.run(ctx)
	if err != nil {
		return err
	}
	if _, err := io.WriteString(os.Stdout, readyLine); err != nil {
		return err
	}
	go func() { // ends with the program
		_, _ = io.Copy(io.Discard, os.Stdin)
		stop()
	}()
	<-ctx.Done()
	srv.Shutdown()
	srv.WaitForShutdown()
	return nil
}

// NATSProcess is a NATS server in a process of its own. The process can be frozen, killed and measured.
// It is safe for concurrent use.
type NATSProcess struct {
	cfg    NATSConfig
	folder *folder // nil if the caller has chosen the store

	mu     sync.Mutex
	proc   *Process // the last one started; nil before the first
	closed bool
}

// StartNATSProcess starts this executable once more, as a NATS server; see [Main]. ctx bounds only the start.
func StartNATSProcess(ctx context.Context, cfg NATSConfig) (*NATSProcess, error) {
	n, err := newNATSProcess(ctx, cfg)
	if err != nil {
		return nil, err
	}
	if err := n.firstStart(ctx); err != nil {
		return nil, errors.Join(err, n.Close())
	}
	return n, nil
}

func newNATSProcess(ctx context.Context, cfg NATSConfig) (*NATSProcess, error) {
	if cfg.Configure != nil {
		return nil, errors.New("start NATS process: Configure cannot reach another process")
	}
	if os.Getenv(childEnv) != "" {
		return nil, errors.New("start NATS process: this process is meant to be a NATS server: call sandbox.Main first in main")
	}
	n := &NATSProcess{cfg: cfg}
	var err error
	n.folder, err = n.cfg.prepare(ctx)
	return n, err
}

// firstStart finds a port and starts the server.
func (n *NATSProcess) firstStart(ctx context.Context) error {
	return n.cfg.withPort(ctx, func() error { return n.Start(ctx) })
}

// Start starts the server again, with the same port and store, and waits until it accepts clients. It does
// nothing while the server runs.
func (n *NATSProcess) Start(ctx context.Context) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return errors.New("start NATS process: it was closed")
	}
	if n.proc != nil && n.proc.Running() {
		return nil
	}
	command, ready, err := n.cfg.command(ctx)
	if err != nil {
		return fmt.Errorf("start NATS process: %w", err)
	}
	proc, err := StartProcess(ctx, command)
	if err != nil {
		return fmt.Errorf("start NATS process: %w", err)
	}
	ctx, cancel := context.WithTimeoutCause(ctx, Stretch(natsReadyLimit), errLimit)
	defer cancel()
	select {
	case <-ready:
		n.proc = proc
		return nil
	case <-proc.Done():
		err = errEnded
	case <-ctx.Done():
		err = fmt.Errorf("%w: is sandbox.Main called first in main or TestMain?", context.Cause(ctx))
	}
	return fmt.Errorf("start NATS process on port %d: %w: %s", n.cfg.Port, errors.Join(err, proc.Close()), proc.Tail())
}

// Process returns the process that was started last, nil before the first start.
func (n *NATSProcess) Process() *Process {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.proc
}

// URL returns the address for clients, with user and password if they are configured. Stop and Start do not change it.
func (n *NATSProcess) URL() string { return n.cfg.url() }

// Addr returns host:port, for a proxy.
func (n *NATSProcess) Addr() string { return fmt.Sprintf("%s:%d", loopback, n.cfg.Port) }

// PID returns the id of the process that was started last.
func (n *NATSProcess) PID() int { return n.Process().PID() }

// Signal sends a signal to the server. To freeze the server, use [Process.Freeze].
func (n *NATSProcess) Signal(sig os.Signal) error { return n.Process().Signal(sig) }

// Kill ends the server with SIGKILL and waits for its end. The store remains.
func (n *NATSProcess) Kill() error { return n.Process().Kill() }

// Stop shuts the server down gracefully and waits for its end. The store remains.
func (n *NATSProcess) Stop(ctx context.Context) error {
	proc := n.Process()
	if err := proc.Signal(syscall.SIGTERM); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("stop NATS process: %w", err)
	}
	if _, err := proc.Wait(ctx); err != nil {
		return fmt.Errorf("stop NATS process: %w", err)
	}
	return nil
}

// Close kills the server and removes its store, unless the caller has chosen the store. It can be called more than
// once.
func (n *NATSProcess) Close() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return nil
	}
	n.closed = true
	var err error
	if n.proc != nil {
		err = n.proc.Close()
	}
	if n.folder != nil {
		err = errors.Join(err, n.folder.remove())
	}
	return err
}

// lineSignal is a writer that closes seen when it has received the line. It belongs to one goroutine.
type lineSignal struct {
	line, got []byte
	seen      chan struct{}
}

func (l *lineSignal) Write(b []byte) (int, error) {
	if l.line == nil {
		return len(b), nil
	}
	l.got = append(l.got, b...)
	if bytes.Contains(l.got, l.line) {
		l.line, l.got = nil, nil
		close(l.seen)
	}
	return len(b), nil
}
