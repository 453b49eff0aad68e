package main

import (
	"bytes"
	"context"
	"net"
	"sync"
	"time"
)

// startDelay starts a TCP proxy that adds a round-trip time. Unlike the sandbox's it parses nothing, and its queue is longer
// than any client's window, so it does not limit throughput.
func startDelay(ctx context.Context, target string, rtt time.Duration) (addr string, stop func(), err error) {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return "", nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	var all sync.WaitGroup
	all.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			server, err := new(net.Dialer).DialContext(ctx, "tcp", target)
			if err != nil {
				_ = client.Close()
				continue
			}
			all.Go(func() { forward(ctx, client, server, rtt/2) })
			all.Go(func() { forward(ctx, server, client, rtt/2) })
		}
	})
	return l.Addr().String(), func() { cancel(); _ = l.Close(); all.Wait() }, nil
}

// forward copies one direction with a delay, and then closes its destination.
func forward(ctx context.Context, from, to net.Conn, delay time.Duration) {
	type chunk struct {
		data []byte
		due  time.Time
	}
	hangUp := func() { _ = to.Close() }
	defer hangUp()
	defer context.AfterFunc(ctx, hangUp)()
	queue := make(chan chunk, 1<<14)
	go func() {
		defer close(queue)
		for buffer := make([]byte, 256<<10); ; {
			n, err := from.Read(buffer)
			if err != nil {
				return
			}
			queue <- chunk{bytes.Clone(buffer[:n]), time.Now().Add(delay)}
		}
	}()
	for c := range queue {
		_ = pause(ctx, time.Until(c.due))
		_, _ = to.Write(c.data) // after an error the other direction closes from
	}
}
