package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/publisher"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
	"github.com/relay/relay/test/sim/history"
	"github.com/relay/relay/test/sim/simnet"
)

// relay is a relay process.
type relay struct {
	proc     *simnet.Process
	pump     *pump.Pump
	cancel   context.CancelFunc
	done     chan struct{} // closed when Run has returned
	err      error
	muted    atomic.Bool  // it was killed: its log and its result no longer count
	stopping atomic.Bool  // it was asked to stop
	thawed   atomic.Int64 // when it was last thawed, in Unix nanoseconds
}

// start starts a relay as number i.
func (w *world) start(i int) {
	r := &relay{done: make(chan struct{})}
	ctx, cancel := context.WithCancel(context.Background())
	r.cancel = cancel
	w.trapMu.Lock()
	number := len(w.all)
	r.proc = simnet.NewProcess(fmt.Sprintf("relay%d.%d", i, number), nil)
	w.trapMu.Unlock()
	log := slog.New(logHandler{log: w.log, who: r.proc.Name, muted: &r.muted})
	database := w.database(r)
	r.pump = pump.New(w.pumpConfig(r, number), func() (*pgx.ConnConfig, error) { return database.Copy(), nil }, log)
	w.trapMu.Lock()
	w.relays[i] = r
	w.all = append(w.all, r)
	w.trapMu.Unlock()
	w.log.Add(r.proc.Name, "starts")
	go func() {
		defer close(r.done)
		defer cancel()
		r.err = r.pump.Run(ctx)
		if r.muted.Load() {
			return
		}
		w.log.Add(r.proc.Name, "ends: %v", r.err)
		w.judge(r) //nolint:contextcheck // a relay in a bubble is a process of its own
	}()
}

// judge checks why a relay has ended.
func (w *world) judge(r *relay) {
	halt, halted := errors.AsType[*pump.HaltError](r.err)
	switch {
	case halted:
		w.leaveOut(halt)
		w.later(time.Second, func() {
			for i := range w.plan.Set.Relays {
				w.revive(i)
			}
		})
	case r.err == nil && r.stopping.Load():
	case (errors.As(r.err, new(*finding.UnfitError)) || errors.As(r.err, new(*outbox.TableError))) && w.slotGone():
	default:
		w.check.Fail(history.Orderly, "%s ended by itself: %v", r.proc.Name, r.err)
	}
}

// leaveOut plays the operator: the next relays skip the poison event.
func (w *world) leaveOut(halt *pump.HaltError) {
	for _, event := range halt.Events {
		w.check.Release(outbox.FormatPosition(halt.Origin, event.Position))
	}
	w.trapMu.Lock()
	defer w.trapMu.Unlock()
	w.skip[halt.Transaction] = true
}

// publisherConfig configures how a process publishes.
func (w *world) publisherConfig(proc *simnet.Process) publisher.Config {
	template, err := outbox.ParseTemplate(outbox.DefaultTemplate)
	if err != nil {
		panic(err)
	}
	set := w.plan.Set
	return publisher.Config{
		Conn: stream.ConnConfig{Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return proc.Dial(ctx, w.js.Proc, w.natsLink())
		}},
		Stream: "OUTBOX", Template: template, Window: set.Window, WindowBytes: set.WindowBytes, AckTimeout: set.AckTimeout, Tail: set.Tail,
		Fence: set.Fence,
	}
}

func (w *world) pumpConfig(r *relay, number int) pump.Config {
	set, publish := w.plan.Set, w.publisherConfig(r.proc)
	w.trapMu.Lock()
	publish.Skip, publish.Park = maps.Clone(w.skip), set.Park
	w.trapMu.Unlock()
	return pump.Config{
		Slot: w.slot, Publisher: publish,
		Keep: func(ctx context.Context, ids []string) error {
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-time.After(time.Millisecond + 4*set.Latency):
			}
			for _, id := range ids {
				w.check.Release(id)
			}
			return nil
		},
		Random:  w.plan.random(1000 + uint64(number)).Float64,
		Inspect: func(ctx context.Context) (slot.State, error) { return w.pg.Inspect(ctx, r.proc) },
		Record: func(ctx context.Context, state slot.State, gap string) error {
			return w.pg.Record(ctx, r.proc, state, gap)
		},
		SessionTimeout: set.Session, YieldAfter: set.Yield, VisitEvery: set.Visit, ConfirmDelay: set.ConfirmDelay,
		DrainTimeout: set.Drain,
	}
}

// databaseURL names no real server: DialFunc makes the connections.
const databaseURL = "postgres://relay@127.0.0.1:5432/app?sslmode=disable"

func (w *world) database(r *relay) *pgx.ConnConfig {
	cfg, err := pgx.ParseConfig(databaseURL)
	if err != nil {
		panic(err)
	}
	cfg.DialFunc = func(ctx context.Context, _, _ string) (net.Conn, error) {
		return r.proc.Dial(ctx, w.pg.Proc, w.link())
	}
	cfg.LookupFunc = func(context.Context, string) ([]string, error) { return []string{"127.0.0.1"}, nil }
	return cfg
}

// kill ends a relay like SIGKILL. Its goroutines lose their network and end soon; nothing that they still do counts.
func (w *world) kill(r *relay, lose bool) {
	if r.muted.Swap(true) {
		return
	}
	w.log.Add(r.proc.Name, "is killed (bytes in flight are lost: %v)", lose)
	r.proc.Kill(lose)
	r.cancel()
}

// stop asks a relay to stop, like SIGTERM.
func (w *world) stop(r *relay) {
	if !r.stopping.Swap(true) {
		w.log.Add(r.proc.Name, "is asked to stop")
	}
	r.cancel()
}

// relay returns the present relay with a number.
func (w *world) relay(i int) *relay {
	w.trapMu.Lock()
	defer w.trapMu.Unlock()
	return w.relays[i]
}

// present returns the present relays, by number.
func (w *world) present() []*relay {
	w.trapMu.Lock()
	defer w.trapMu.Unlock()
	return slices.Clone(w.relays)
}

// running reports whether the relay was neither killed nor asked to stop, and has not ended.
func (r *relay) running() bool { return !r.ended() && !r.muted.Load() && !r.stopping.Load() }

// ended reports whether Run has returned.
func (r *relay) ended() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// leads reports whether the relay runs and believes that it holds the slot.
func (r *relay) leads() bool { return r.running() && !r.standsBy() }

// standsBy reports whether the relay has no session.
func (r *relay) standsBy() bool { return r.pump.Status().State == pump.StateStandby }

// revive starts relay number i again, unless it runs.
func (w *world) revive(i int) {
	w.startMu.Lock()
	defer w.startMu.Unlock()
	if !w.relay(i).running() && !w.slotGone() && !w.closing.Load() {
		w.start(i)
	}
}

// stopTime bounds the time that a relay needs to stop while its servers work.
const stopTime = 60 * time.Second
