package workflow

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/reconcile"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/setup"
	"github.com/relay/relay/internal/state"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// ResetPlan is what Reset is about to destroy, apart from the slot's state.
type ResetPlan struct {
	Slot, Publication bool // they exist
	Stream            bool // it exists
	Messages          int  // of this slot
	// Shared means that others use the stream, so only this slot's messages are deleted. Otherwise the stream is recreated
	// with its settings, which also deletes its consumers, and makes it forget the messages' ids at once.
	Shared bool
	Window time.Duration // for which a shared stream remembers an id
}

// Reset destroys slot, publication, state and this slot's messages, if agree does. The rows stay. It returns the pipeline
// to set up again, which has the settings that were stored.
func (p Pipeline) Reset(ctx context.Context, agree func(ResetPlan) (bool, error)) (Pipeline, error) {
	var plan ResetPlan
	if err := p.CheckSetup(ctx); err != nil && !p.ChangeSetup {
		return p, err
	}
	if err := p.planSlotReset(ctx, &plan); err != nil {
		return p, err
	}
	// Nothing stays connected while a person thinks.
	if err := p.WithNATS(ctx, func(ctx context.Context, nc *nats.Conn) error { return p.planStreamReset(ctx, nc, &plan) }); err != nil {
		return p, err
	}
	if agreed, err := agree(plan); err != nil || !agreed {
		return p, err
	}
	// The slot goes first, so that no relay publishes. The set-up goes last, so that a reset which fails can be repeated.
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
	p.Given, p.Stored = p.effective(), setup.Stored{}
	return p, nil
}

// planSlotReset refuses what would make the reset fail halfway, or harm another slot.
func (p Pipeline) planSlotReset(ctx context.Context, plan *ResetPlan) error {
	refuse := func(fix, format string, args ...any) error {
		return &finding.Error{Err: fmt.Errorf("nothing was reset: "+format, args...), Fix: fix}
	}
	return p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		catalog, err := slot.Inspect(ctx, conn, p.Slot)
		if err != nil {
			return err
		}
		others, err := p.otherSlots(ctx, conn, catalog)
		if err != nil {
			return err
		}
		var owned bool
		err = conn.QueryRow(ctx, `SELECT NOT EXISTS (SELECT FROM pg_publication WHERE pubname = $1::name AND NOT pg_has_role(pubowner, 'USAGE'))`,
			pgx.QueryExecModeExec, p.Slot.Publication).Scan(&owned)
		plan.Slot, plan.Publication = catalog.Slot != nil, catalog.Publication != nil
		switch {
		case err != nil:
			return err
		case plan.Slot && catalog.Slot.Database != catalog.Database:
			return refuse("choose another name with --slot", "slot %q does not belong to this database", p.Slot.Slot)
		case plan.Slot && catalog.Slot.Active:
			return refuse("stop all relays of the slot first", "slot %q is in use by %s", p.Slot.Slot, catalog.Slot.HeldBy())
		case others != nil:
			return refuse("drop those slots first", "publication %q also serves %s", p.Slot.Publication, strings.Join(others, ", "))
		case !owned:
			return refuse("connect as its owner", "publication %q belongs to another role", p.Slot.Publication)
		}
		return nil
	})
}

func (p Pipeline) planStreamReset(ctx context.Context, nc *nats.Conn, plan *ResetPlan) error {
	foreign := false
	s, err := p.scan(ctx, nc, func(m stream.Message) bool {
		if m.Of(p.Slot.Slot) {
			plan.Messages++
		} else {
			foreign = true
		}
		return true
	})
	if errors.Is(err, stream.ErrStreamMissing) {
		return nil
	}
	plan.Stream, plan.Shared, plan.Window = true, foreign || s.Shared(p.Subject.String()), s.DuplicateWindow
	deletesSingly := plan.Shared && plan.Messages > 0
	if err == nil && deletesSingly && s.DenyDelete {
		return fmt.Errorf("nothing was reset: stream %s is shared, and does not allow deleting messages (deny_delete)", s.Name)
	}
	return err
}

// scan visits all messages of the stream.
func (p Pipeline) scan(ctx context.Context, nc *nats.Conn, visit func(stream.Message) (more bool)) (stream.State, error) {
	brief, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
	defer cancel()
	s, err := stream.Inspect(brief, nc, p.NATS.JSDomain, p.Stream)
	if err != nil || s.Messages == 0 {
		return s, err
	}
	return s, (&stream.Reader{Conn: nc, Domain: p.NATS.JSDomain, Stream: s, Subjects: ">"}).Scan(ctx, s.FirstSeq, s.LastSeq, visit)
}

// resetStream returns when the stream has forgotten this slot's messages and their ids.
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
		// The ids of messages that are gone already are remembered too, so the stream's last message bounds the wait. The
		// server forgets them on a timer, hence the extra second.
		info := s.CachedInfo()
		if info.State.LastSeq > 0 {
			wait = plan.Window - max(0, info.TimeStamp.Sub(info.State.LastTime)) + time.Second
		}
		return p.deleteOwnMessages(ctx, nc, s)
	})
	if err != nil {
		return fmt.Errorf("reset stream %s: %w", p.Stream, err)
	}
	if wait <= 0 {
		return nil
	}
	p.Log.Info("waiting until the shared stream has forgotten the ids of the deleted messages", "wait", wait.Round(time.Second))
	return reconcile.Pause(ctx, wait)
}

func (p Pipeline) deleteOwnMessages(ctx context.Context, nc *nats.Conn, s jetstream.Stream) error {
	var failed error
	_, err := p.scan(ctx, nc, func(m stream.Message) bool {
		if m.Of(p.Slot.Slot) {
			failed = s.DeleteMsg(ctx, m.Sequence)
		}
		return failed == nil
	})
	return errors.Join(err, failed)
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
