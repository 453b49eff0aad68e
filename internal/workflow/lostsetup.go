package workflow

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/human"
	"github.com/relay/relay/internal/setup"
	"github.com/relay/relay/internal/state"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// errSetupLost stops a relay so that Run can compare its settings with the stream, which may take longer than an inspection.
var errSetupLost = errors.New("the stored set-up is gone")

// reproduceTimeout bounds the search for the newest message's row, which reads the whole table.
const reproduceTimeout = time.Minute

// witnessTimeout bounds the question to the stream that is part of an inspection of the catalog.
const witnessTimeout = 2 * time.Second

// loss tells whether a slot has had a set-up, and has none now.
type loss int

const (
	notLost loss = iota
	lost
	askStream // the publication belongs to another role, so its comment cannot tell
)

// judgeLoss reads the publication's comment, which outlives the state. Whatever begins a ledger also stores a set-up, if only
// in part.
func judgeLoss(catalog slot.State, cfg slot.Config, stored setup.Stored) loss {
	slotHere := catalog.Slot != nil && catalog.Slot.Database == catalog.Database
	switch {
	case stored.Found() || !slotHere || catalog.Publication == nil:
		return notLost
	case catalog.HadLedger(cfg):
		return lost
	case !catalog.Publication.MayComment:
		return askStream
	}
	return notLost
}

// askStream looks for the id header, which only a stored set-up adds. The question stays open if NATS does not answer.
func (p Pipeline) askStream(ctx context.Context) loss {
	ctx, cancel := context.WithTimeout(ctx, witnessTimeout)
	defer cancel()
	switch newest, err := p.newest(ctx); {
	case err != nil:
		return askStream
	case hasIDHeader(newest):
		return lost
	}
	return notLost
}

func hasIDHeader(m *stream.Message) bool { return m != nil && m.Header.Get(outbox.HeaderID) != "" }

// readLoss returns the catalog, and what it tells. A role that may not read the state has lost nothing.
func (p Pipeline) readLoss(ctx context.Context) (catalog slot.State, verdict loss, err error) {
	err = p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		if catalog, err = slot.Inspect(ctx, conn, p.Slot); err != nil {
			return err
		}
		stored, err := setup.Load(ctx, conn, p.Slot.Slot)
		if err == nil {
			verdict = judgeLoss(catalog, p.Slot, stored)
		}
		if errors.Is(err, state.ErrUnavailable) {
			return nil
		}
		return err
	})
	return catalog, verdict, err
}

// checkStored is replaceLostSetup for a command that does not know yet whether the set-up is lost.
func (p Pipeline) checkStored(ctx context.Context) (Pipeline, error) {
	if p.Stored.Found() {
		return p, nil
	}
	catalog, verdict, err := p.readLoss(ctx)
	if verdict == askStream {
		verdict = p.askStream(ctx)
	}
	if err != nil || verdict != lost {
		return p, err
	}
	if changes := p.otherStream(catalog); changes != nil && !p.ChangeSetup {
		return p, p.lostSetupError("these settings would use " + changes.String())
	}
	return p.replaceLostSetup(ctx)
}

// awaitLostSetup is replaceLostSetup for a relay, which outlasts outages. The end of ctx is no error.
func (p Pipeline) awaitLostSetup(ctx context.Context) (Pipeline, error) {
	for warned := false; ; warned = true {
		next, err := p.replaceLostSetup(ctx)
		if err == nil || errors.Is(err, ErrSetupConflict) {
			return next, err
		}
		if !warned && ctx.Err() == nil {
			p.Log.Warn("the stored set-up is gone, and relay waits until it can compare its settings with the stream",
				"code", finding.SetupLost, "reason", human.OneLine(err.Error()), "fix", "relay doctor")
		}
		select {
		case <-ctx.Done():
			return p, nil
		case <-time.After(time.Second):
		}
	}
}

// replaceLostSetup decides whether the settings in effect may take the place of a lost set-up: unless the stream's newest
// message contradicts them, it warns and agrees. The id header has no flag, so that message decides it.
func (p Pipeline) replaceLostSetup(ctx context.Context) (Pipeline, error) {
	newest, err := p.newest(ctx)
	if err != nil {
		return p, err
	}
	if newest != nil && !p.ChangeSetup {
		difference, err := p.contradiction(ctx, newest)
		if err != nil {
			return p, err
		}
		if difference != "" {
			return p, p.lostSetupError("these settings do not reproduce the stream's newest message: " + difference)
		}
	}
	p.Given.IDHeader = hasIDHeader(newest)
	p.Log.Warn("the stored set-up is gone: relay continues with the given flags, and the defaults for the others",
		"code", finding.SetupLost, "reason", "relay_state was dropped or emptied, for example by a migration tool",
		"fix", "check --header, --column, --subject and --fence, and hide the schema relay_state from migration tools")
	return p.with(p.Stored)
}

// contradiction returns how the message differs from what these settings would send, or "" if nothing shows a difference.
func (p Pipeline) contradiction(ctx context.Context, m *stream.Message) (difference string, err error) {
	fenced := m.Header.Get(nats.ExpectedLastSeqHdr) != "" || m.Header.Get(nats.ExpectedLastSubjSeqHdr) != ""
	exempt := m.Repaired || m.Header.Get("Nats-Batch-Id") != "" // only the first message of an atomic batch has a fence
	if !fenced && !exempt && p.Fence.Guards() {
		return "it was sent with --fence none or plain", nil
	}
	err = p.WithPostgres(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		ctx, cancel := context.WithTimeout(ctx, reproduceTimeout)
		defer cancel()
		difference, err = p.reproduce(ctx, conn, m)
		if errors.Is(ctx.Err(), context.DeadlineExceeded) || errors.Is(state.Classify(err), state.ErrDenied) {
			return nil // the row is no evidence if it cannot be read
		}
		return err
	})
	return difference, err
}

func (p Pipeline) lostSetupError(evidence string) error {
	return &finding.Error{
		Code: finding.SetupLost, Err: ErrSetupConflict,
		Text: "the stored set-up of slot " + p.Slot.Slot + " is gone, and " + evidence,
		Fix:  "give the flags that the slot was set up with; if the present ones are right, add --change-setup",
	}
}
