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

// setupLost reports whether the slot has had a set-up, and has none now. Whatever begins a ledger also stores one, if
// only in part, and the publication's comment outlives the state.
func setupLost(catalog slot.State, cfg slot.Config, stored setup.Stored) bool {
	return !stored.Found() && catalog.HadLedger(cfg) && catalog.Slot != nil && catalog.Slot.Database == catalog.Database
}

// checkStored is replaceLostSetup for a command that does not know yet whether the set-up is lost.
func (p Pipeline) checkStored(ctx context.Context) (Pipeline, error) {
	if p.Stored.Found() {
		return p, nil
	}
	var lost bool
	err := p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		catalog, err := slot.Inspect(ctx, conn, p.Slot)
		if err != nil {
			return err
		}
		_, err = setup.Load(ctx, conn, p.Slot.Slot)
		lost = err == nil && setupLost(catalog, p.Slot, p.Stored)
		if changes := p.otherStream(catalog); lost && changes != nil && !p.ChangeSetup {
			return p.lostSetupError("these settings would use " + changes.String())
		}
		return err
	})
	if errors.Is(err, state.ErrUnavailable) {
		return p, nil
	}
	if err != nil || !lost {
		return p, err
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
	p.Given.IDHeader = newest != nil && newest.Header.Get(outbox.HeaderID) != ""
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
