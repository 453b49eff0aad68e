package main

import (
	"context"
	"errors"
	"net"
	"runtime"
	"time"

	"github.com/relay/relay/internal/sandbox"
)

// woken reads everything that a server sends, one system call after the other, and ignores it.
func woken(addr string) (code int) {
	runtime.GOMAXPROCS(1) // like the relay
	conn, err := new(net.Dialer).DialContext(context.Background(), "tcp", addr)
	if err != nil {
		return 1
	}
	for b := make([]byte, 4096); err == nil; {
		_, err = conn.Read(b)
	}
	return 0
}

// wakeCost measures the CPU of a process that one byte wakes 1 000 times a second, in percent of a core. A relay under
// the same load cannot cost less.
func wakeCost(ctx context.Context, length time.Duration) (cpu figure, err error) {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, l.Close()) }()
	if err := l.SetDeadline(time.Now().Add(10 * time.Second)); err != nil { // in case the child never connects
		return 0, err
	}
	p, err := sandbox.StartProcess(ctx, sandbox.ProcessConfig{
		Args: []string{l.Addr().String()}, Env: []string{childEnv + "=" + childWoken},
	})
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, p.Close()) }()
	conn, err := l.Accept()
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, conn.Close()) }()
	before, start := spentBy(p.PID()).cpu, time.Now()
	for i := 0; time.Since(start) < length; i++ {
		if err := pause(ctx, time.Until(start.Add(time.Duration(i)*time.Millisecond))); err != nil {
			return 0, err
		}
		if _, err := conn.Write([]byte("x")); err != nil {
			return 0, err
		}
	}
	return 100 * (spentBy(p.PID()).cpu - before) / figure(time.Since(start).Seconds()), nil
}
