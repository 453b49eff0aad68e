//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/setups"
)

const (
	sliceRows       = 500 // with far fewer, the audit falls behind the writer
	backdatedRows   = 5
	longTransaction = time.Second

	// backdatedSQL stays within today, which has a partition.
	backdatedSQL = `INSERT INTO outbox (id, topic, payload, created_at)
		SELECT gen_random_uuid(), 'old', jsonb_build_object('token', gen_random_uuid()),
			greatest(now() - interval '1 min', date_trunc('day', now(), 'UTC')) FROM generate_series(1, %d)`
)

// backdated counts the events that a repair's window misses. They may follow newer ones, so the ledger does not have them.
type backdated struct {
	written        int
	stored, unique atomic.Int64
}

// backdates reports whether the promotion has such events. Their rows must outlast the repair.
func (p *promotion) backdates() bool {
	return p.shortPath && rowsStay(p.drawn) && !p.drawn.Has(setups.NoCreatedAt, setups.NoState)
}

// awaitPoint waits until the standby has the audit's point, without which a repair takes the long path.
func (p *promotion) awaitPoint(ctx context.Context) error {
	seen := map[string]bool{}
	_, err := p.js.Conn().Subscribe("stored."+oldSubject, func(m *nats.Msg) {
		seen[string(m.Data)] = true
		p.backdated.stored.Add(1)
		p.backdated.unique.Store(int64(len(seen)))
	})
	if err != nil || p.drawn.Has(setups.NoIndex) {
		return err
	}
	conn, err := pgx.Connect(ctx, p.standby.url("shop"))
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // it has only read
	return await(ctx, "the standby has the audit's point", func() (bool, error) {
		var next uint64
		if err := conn.QueryRow(ctx, "SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint").Scan(&next); err != nil {
			return false, err
		}
		h, err := reconcile.LoadHorizon(ctx, conn, "outbox_relay", next)
		return h != nil && h.Point != nil, err
	})
}

// unseen runs a failover while the relays are frozen or dead, and then commits backdated rows in a long transaction. A
// leader that had seen them would widen its window.
func (p *promotion) unseen(ctx context.Context, failOver func(context.Context) error) error {
	if !p.backdates() {
		return failOver(ctx)
	}
	// A frozen leader can store its last events after the promotion. If their messages then leave the stream, that is
	// the evidence of a second primary, and relay rightly refuses: see "Refusals" in docs/reference/repair.md.
	without := p.whileFrozen
	if removesMessages(p.drawn) {
		without = p.whileDead
	}
	return without(ctx, func(ctx context.Context) error {
		if err := failOver(ctx); err != nil {
			return err
		}
		p.backdated.written += backdatedRows
		return p.primary.query(ctx, "shop", fmt.Sprintf(backdatedSQL+"; SELECT pg_sleep(%f)", backdatedRows, longTransaction.Seconds()))
	})
}

func (p *promotion) whileFrozen(ctx context.Context, do func(context.Context) error) error {
	signal := func(s syscall.Signal) {
		for _, relay := range p.running {
			_ = relay.Signal(s) // awaitOutcome notices an exit
		}
	}
	signal(syscall.SIGSTOP)
	defer signal(syscall.SIGCONT)
	return do(ctx)
}

// whileDead kills the relays, calls do once their last messages are stored, and starts new relays.
func (p *promotion) whileDead(ctx context.Context, do func(context.Context) error) error {
	for _, relay := range p.running {
		if !relay.Running() {
			return errors.New("a relay has exited before the promotion")
		}
		if err := relay.Kill(); err != nil {
			return err
		}
	}
	if err := p.awaitLastPublishes(ctx); err != nil {
		return err
	}
	if err := do(ctx); err != nil {
		return err
	}
	return p.startTwoRelays(ctx)
}

// awaitLastPublishes waits until NATS has read the dead relays' connections to their end, and the stream has worked off
// its queue. A message that the stream must refuse shows the latter, because it takes its turn in that queue.
func (p *promotion) awaitLastPublishes(ctx context.Context) error {
	err := await(ctx, "only the subscriber is connected to NATS", func() (bool, error) {
		return p.broker.Server().NumClients() == 1, nil
	})
	if err != nil {
		return err
	}
	_, err = p.js.Publish(ctx, liveSubject, nil, jetstream.WithExpectLastSequence(math.MaxInt32))
	if _, refused := errors.AsType[*jetstream.APIError](err); refused {
		return nil
	}
	return err
}

// failOverAgain changes the timeline and loses the slot once more, while the sweep of the first repair may still be due.
func (p *promotion) failOverAgain(ctx context.Context) error {
	if err := p.settleMigrations(); err != nil { // a frozen relay cannot give way
		return err
	}
	err := p.unseen(ctx, func(ctx context.Context) error {
		if err := p.next.Stop(ctx, sandbox.Immediate); err != nil { // a clean shutdown would wait for the frozen leader
			return err
		}
		if err := errors.Join(p.next.Start(ctx), p.next.Promote(ctx)); err != nil {
			return err
		}
		p.planMigration(true)
		return p.primary.query(ctx, "shop", "SELECT pg_drop_replication_slot('outbox_relay')")
	})
	if err != nil {
		return err
	}
	err = await(ctx, "a relay heals again", func() (bool, error) {
		if refusal := p.logged("repair_refused"); refusal.Code != "" {
			return true, errors.New(refusal.Reason)
		}
		return len(p.linesWith("slot_repaired")) > 1, nil
	})
	p.seen.recovered = time.Now()
	p.planMigration(true) // the sweep sends the backdated events
	return err
}

// awaitBackdated waits until the leader has sent every backdated event.
func (p *promotion) awaitBackdated(ctx context.Context) error {
	return await(ctx, "the backdated events are delivered", func() (bool, error) {
		return int(p.backdated.unique.Load()) == p.backdated.written, nil
	})
}

// countPaths notes what the relays have logged of their repairs.
func (p *promotion) countPaths() {
	for _, line := range p.linesWith("") {
		switch line.Compared {
		case "window":
			p.seen.short++
		case "unverified":
			p.seen.long = append(p.seen.long, line.Reason)
		}
	}
	for _, line := range p.linesWith("events_late") {
		p.seen.late += line.Events
	}
	p.seen.duplicated += int(p.backdated.stored.Load() - p.backdated.unique.Load())
}

// reportPaths prints how often the short path was taken, and fails a run that has not tested it.
func reportPaths(out io.Writer, all []*promotion) error {
	var short, long, late int
	for _, p := range all {
		short, long, late = short+p.seen.short, long+len(p.seen.long), late+p.seen.late
	}
	_, err := fmt.Fprintf(out, "\n%d repairs on the short path, %d on the long path, %d events sent late\n", short, long, late)
	if short == 0 || late == 0 {
		return errors.New("no repair took the short path and left an event to the sweep")
	}
	return err
}
