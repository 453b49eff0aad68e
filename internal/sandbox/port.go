package sandbox

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
)

// The ports are below those that Linux (from 32768) and macOS (from 49152) use for outgoing connections.
const (
	firstPort = 20000
	lastPort  = 32000
	portTries = 100
)

// listenReserved opens a listener on a free port and claims the port for this program.
func listenReserved(ctx context.Context) (net.Listener, reservation, error) {
	for range portTries {
		port := firstPort + rand.IntN(lastPort-firstPort)
		reserved, ok := reservePort(port)
		if !ok {
			continue
		}
		l, err := listenOn(ctx, port)
		if err == nil {
			return l, reserved, nil
		}
		reserved.release()
		if !errors.Is(err, syscall.EADDRINUSE) {
			return nil, noReservation, err
		}
	}
	return nil, noReservation, fmt.Errorf("find a free port between %d and %d: none in %d tries", firstPort, lastPort, portTries)
}

// reservation reserves a port until it is released or this program ends, so that a stopped server finds its port
// free again. Only programs that use this package respect a reservation. It is a lock on a file. Where the file
// cannot be opened, nothing is reserved.
type reservation int

const noReservation reservation = -1

func reservePort(port int) (_ reservation, free bool) {
	folder := filepath.Join(os.TempDir(), "relay-sandbox-ports")
	if err := os.Mkdir(folder, 0o777); err == nil {
		_ = os.Chmod(folder, 0o1777) //nolint:gosec // programs of several users share this folder
	}
	fd, err := syscall.Open(filepath.Join(folder, strconv.Itoa(port)), syscall.O_CREAT|syscall.O_RDONLY|syscall.O_CLOEXEC, 0o644)
	if err != nil {
		return noReservation, true
	}
	if err := syscall.Flock(fd, syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		_ = syscall.Close(fd)
		return noReservation, !errors.Is(err, syscall.EWOULDBLOCK)
	}
	return reservation(fd), true
}

func (c reservation) release() {
	if c != noReservation {
		_ = syscall.Flock(int(c), syscall.LOCK_UN) // a child between fork and exec has a copy of the descriptor
		_ = syscall.Close(int(c))
	}
}

func listenOn(ctx context.Context, port int) (net.Listener, error) {
	var lc net.ListenConfig
	return lc.Listen(ctx, "tcp4", net.JoinHostPort(loopback, strconv.Itoa(port)))
}

// stopListening closes a listener. Close alone leaves the port open while a child between fork and exec has a copy of it.
func stopListening(l net.Listener) error {
	if raw, err := l.(*net.TCPListener).SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { _ = syscall.Shutdown(int(fd), syscall.SHUT_RDWR) }) // works only on Linux
	}
	return l.Close()
}

// freePort finds a free port and claims it. A program without this package may still take the port
// first: then try the next free port.
func freePort(ctx context.Context) (int, error) {
	l, _, err := listenReserved(ctx)
	if err != nil {
		return 0, err
	}
	port := l.Addr().(*net.TCPAddr).Port
	return port, stopListening(l)
}

// portTaken reports whether a program listens on port.
func portTaken(ctx context.Context, port int) bool {
	l, err := listenOn(ctx, port)
	if err != nil {
		return errors.Is(err, syscall.EADDRINUSE)
	}
	_ = stopListening(l)
	return false
}

const loopback = "127.0.0.1"
