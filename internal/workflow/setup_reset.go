package workflow

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/setup"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// Reset destroys slot, publication, state and this slot's messages, if agree does. The rows stay. It returns the
// pipeline to set up again, which has the settings that were stored. With takeOver, the messages that a slot of this
// name has sent from another PostgreSQL cluster count as this slot's.
func (p Pipeline) Reset(ctx context.Context, takeOver bool, agree func(ResetPlan) (bool, error)) (Pipeline, error) {
	plan, err := p.planReset(ctx, takeOver) // nothing stays connected while a person thinks
	if err != nil {
		return p, err
	}
	if agreed, err := agree(plan); err != nil || !agreed {
		return p, err
	}
	// The slot goes first, so that no relay publishes. The set-up goes last, so that a reset which fails can be
	// repeated.
	if plan.Slot {
		if err := p.DropSlot(ctx, slot.DropOptions{Force: true}); err != nil {
			return p, servers.Explain("cannot drop the slot", err)
		}
	}
	if err := p.resetStream(ctx, plan); err != nil {
		return p, err
	}
	if plan.Publication {
		if err := p.DropSlot(ctx, slot.DropOptions{Force: true, Publication: true}); err != nil {
			return p, servers.Explain("cannot drop the publication", err)
		}
	}
	if err := p.ask(ctx, p.eraseState); err != nil {
		return p, servers.Explain("cannot erase the slot's state", err)
	}
	p.Given = p.effective()
	p.Stored = setup.Stored{}
	return p, nil
}

// resetStream deletes this slot's messages, and returns once the stream has forgotten their ids, too. A stream of
// relay's own is recreated. A shared one loses only this slot's messages, and remembers their ids for its duplicate
// window, in which it would drop new events with the same ids. So resetStream waits for the rest of that window.
func (p Pipeline) resetStream(ctx context.Context, plan ResetPlan) error {
	if !plan.Stream {
		return nil
	}
	var wait time.Duration
	err := p.WithNATS(ctx, func(ctx context.Context, nc *nats.Conn) error {
		if !plan.Shared {
			ctx, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
			defer cancel()
			return stream.Recreate(ctx, nc, p.NATS.JSDomain, p.Stream)
		}
		js, err := p.JetStream(nc)
		if err != nil {
			return err
		}
		s, err := js.Stream(ctx, p.Stream)
		if err != nil {
			return err
		}
		// The ids of messages that are gone already are remembered too, so the stream's last message bounds the wait.
		// The server forgets them on a timer, hence the extra second.
		info := s.CachedInfo()
		if info.State.LastSeq > 0 {
			wait = plan.DuplicateWindow - max(0, info.TimeStamp.Sub(info.State.LastTime)) + time.Second
		}
		return p.deleteOwnMessages(ctx, nc, s, plan)
	})
	if err != nil {
		return fmt.Errorf("reset stream %s: %w", p.Stream, err)
	}
	if wait <= 0 {
		return nil
	}
	p.Log.Info("waiting until the shared stream has forgotten the ids of the deleted messages", "wait", wait.Round(time.Second))
	return servers.Pause(ctx, wait)
}

// deleteOwnMessages scans a shared stream, and deletes the messages that the plan counts as this slot's, one by one. It
// stops at the first failure.
func (p Pipeline) deleteOwnMessages(ctx context.Context, nc *nats.Conn, s jetstream.Stream, plan ResetPlan) error {
	current, err := p.inspectStream(ctx, nc)
	if err != nil {
		return err
	}
	var deleteErr error
	err = p.scan(ctx, nc, current, func(m stream.Message) bool {
		if plan.deletes(m) {
			deleteErr = s.DeleteMsg(ctx, m.Sequence)
		}
		return deleteErr == nil
	})
	return errors.Join(err, deleteErr)
}

// eraseState deletes the slot's documents and its ledger.
func (p Pipeline) eraseState(ctx context.Context, conn *pgx.Conn) error {
	if access, err := state.CheckAccess(ctx, conn); err != nil || !access.Exists {
		return err
	}
	return state.Write(ctx, conn, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, `WITH documents AS (DELETE FROM relay_state.slots WHERE slot = $1) DELETE FROM relay_state.ledger WHERE slot = $1`,
			pgx.QueryExecModeExec, p.Slot.Slot)
		return err
	})
}
