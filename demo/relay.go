package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/relay/relay/internal/sandbox"
)

// relay is a child process that runs `relay run`. It belongs to the goroutine that plays the demo.
type relay struct {
	*sandbox.Process
	expected atomic.Bool // the process may end: the demo or the person at the terminal ends it
}

const leadLimit = 30 * time.Second

// databaseEnv is the only variable of its environment that a relay of the demo gets to see.
const databaseEnv = "RELAY_DATABASE_URL"

// startRelay starts a relay and waits until it holds the slot. A relay that ends by itself ends the demo.
func (d *demo) startRelay(ctx context.Context) (*relay, error) {
	r, err := d.launch(ctx, false)
	if err != nil {
		return nil, err
	}
	return r, sandbox.Until(ctx, leadLimit, "the relay holds the slot", func() (bool, error) { return d.world.held(ctx) })
}

// launch starts a relay. expected means that the relay may end by itself.
func (d *demo) launch(ctx context.Context, expected bool) (*relay, error) {
	args := []string{"run", "--listen=", "--nats-url=" + d.world.proxiedNATS()}
	if d.step.standby {
		args = append(args, "--on-slot-lost=repair")
	}
	process, err := sandbox.StartProcess(ctx, sandbox.ProcessConfig{
		Args: args,
		Env:  []string{childEnv + "=" + childRelay, databaseEnv + "=" + d.world.proxied()},
	})
	if err != nil {
		return nil, err
	}
	r := &relay{Process: process}
	r.expected.Store(expected)
	d.relays = append(d.relays, r)
	d.workers.Go(func() {
		<-r.Done()
		if !r.expected.Load() {
			d.fail(endedByItself("a relay", r.Process))
		}
	})
	return r, nil
}

// endedByItself is the error for a child process that nobody has stopped.
func endedByItself(who string, p *sandbox.Process) error {
	return fmt.Errorf("%s ended by itself, with this output: %s", who, strings.TrimSpace(p.Tail()))
}

// crash kills the relay with SIGKILL and waits until PostgreSQL has freed the slot. Bytes that
// the proxies hold never arrive.
func (d *demo) crash(ctx context.Context, r *relay) error {
	r.expected.Store(true)
	if err := r.Kill(); err != nil {
		return err
	}
	d.world.proxy.OnPg(nil)
	d.world.natsProxy.OnNATS(nil)
	d.world.proxy.Cut()
	d.world.natsProxy.Cut()
	return sandbox.Until(ctx, leadLimit, "PostgreSQL frees the slot of the dead relay", func() (bool, error) {
		held, err := d.world.held(ctx)
		return !held, err
	})
}

// askToStop sends SIGTERM and waits until the relay drains.
func (r *relay) askToStop(ctx context.Context) error {
	r.expected.Store(true)
	if err := r.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	return sandbox.Until(ctx, leadLimit, "the relay drains", func() (bool, error) {
		return strings.Contains(r.Tail(), "stopping: "), nil
	})
}

// stop asks the relay to stop, as a supervisor would, and waits for its end.
func (r *relay) stop(ctx context.Context) error {
	r.expected.Store(true)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), sandbox.Stretch(closeLimit))
	defer cancel()
	if err := r.Signal(syscall.SIGTERM); err != nil {
		if errors.Is(err, os.ErrProcessDone) {
			return nil
		}
		return err
	}
	code, err := r.Wait(ctx)
	if err == nil && code != 0 {
		err = fmt.Errorf("the relay ended with exit code %d after SIGTERM, with this output: %s", code, strings.TrimSpace(r.Tail()))
	}
	return errors.Join(err, r.Close())
}
