package workflow

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/setup"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// errSetupLost stops a relay so that Run can compare its settings with the stream, which may take longer than an
// inspection.
var errSetupLost = errors.New("the stored set-up is gone")

// reproduceTimeout bounds the search for the newest message's row, which reads the whole table.
const reproduceTimeout = time.Minute

// streamQuestionTimeout bounds the question to the stream that is part of an inspection of the catalog.
const streamQuestionTimeout = 2 * time.Second

// loss tells whether a slot has had a set-up, and relay can read none now.
type loss int

const (
	notLost loss = iota // a set-up is stored, or nothing shows that there was one
	lost
	// askStream means that PostgreSQL cannot tell. Only the publication's owner leaves a trace in its comment, and
	// whoever stored the set-up may be another role.
	askStream
)

// judgeLoss decides whether the slot has had a set-up that cannot be read now. The evidence is the note of a ledger in
// the publication's comment, which outlives the schema relay_state: whatever begins a ledger also stores a set-up, if
// only in part.
//
// Only the publication's owner can write that note. So if there is none, and this role is not the owner or cannot read
// the state, the result is askStream: the catalog cannot tell.
func judgeLoss(catalog slot.State, cfg slot.Config, stored setup.Stored, unreadable bool) loss {
	slotHere := catalog.Slot != nil && catalog.Slot.Database == catalog.Database
	switch {
	case stored.Found() || !slotHere || catalog.Publication == nil:
		return notLost
	case catalog.HadLedger(cfg):
		return lost
	case unreadable || !catalog.Publication.MayComment:
		return askStream
	}
	return notLost
}

// askStream decides by the stream's newest message whether a set-up was lost: only a stored set-up adds the id header.
// If NATS does not answer, the result is askStream again.
func (p Pipeline) askStream(ctx context.Context) loss {
	ctx, cancel := context.WithTimeout(ctx, streamQuestionTimeout)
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

// reading is what PostgreSQL tells about the loss of a set-up.
type reading struct {
	catalog    slot.State
	loss       loss
	unreadable bool // the set-up may be there, but the role may not read it, or it is damaged
}

// readLoss inspects the catalog and reads the stored set-up, to judge whether a set-up was lost. It does not ask NATS,
// so r.loss can be askStream. An unreadable set-up is no error: it sets r.unreadable.
func (p Pipeline) readLoss(ctx context.Context) (r reading, err error) {
	err = p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		if r.catalog, err = slot.Inspect(ctx, conn, p.Slot); err != nil {
			return err
		}
		stored, err := setup.Load(ctx, conn, p.Slot.Slot)
		r.unreadable = errors.Is(err, state.ErrUnavailable)
		if err != nil && !r.unreadable {
			return err
		}
		r.loss = judgeLoss(r.catalog, p.Slot, stored, r.unreadable)
		return nil
	})
	return r, err
}

// checkStored finds out whether the slot's set-up is lost, and if so, refuses present settings that contradict the
// slot's record or the stream, unless ChangeSetup is set. It returns the pipeline to go on with. If only NATS could
// tell, and does not answer, the set-up does not count as lost.
func (p Pipeline) checkStored(ctx context.Context) (Pipeline, error) {
	if p.Stored.Found() {
		return p, nil
	}
	r, err := p.readLoss(ctx)
	if r.loss == askStream { // PostgreSQL alone cannot tell
		r.loss = p.askStream(ctx)
	}
	if err != nil || r.loss != lost {
		return p, err
	}
	if changes := p.otherStream(r.catalog); changes != nil && !p.ChangeSetup {
		return p, p.lostSetupError(r.unreadable, "these settings would use "+changes.String())
	}
	return p.replaceLostSetup(ctx, r.unreadable)
}

// awaitLostSetup repeats replaceLostSetup until that agrees or finds a conflict, because a relay must outlast an outage
// of either server. The end of ctx is no error.
func (p Pipeline) awaitLostSetup(ctx context.Context, unreadable bool) (Pipeline, error) {
	for warned := false; ; warned = true {
		next, err := p.replaceLostSetup(ctx, unreadable)
		if err == nil || errors.Is(err, ErrSetupConflict) {
			return next, err
		}
		if !warned && ctx.Err() == nil {
			p.Log.Warn("the stored set-up is gone or unreadable, and relay waits until it can compare its settings with the stream",
				"code", finding.SetupLost, "reason", human.OneLine(err.Error()), "fix", "relay doctor")
		}
		select {
		case <-ctx.Done():
			return p, nil
		case <-time.After(time.Second):
		}
	}
}

// replaceLostSetup returns the pipeline that goes on with the present settings in place of a lost or unreadable set-up,
// and warns of that. It refuses if the stream's newest message contradicts these settings, unless --change-setup is
// given. The id header has no flag, so it is sent if that message has it.
func (p Pipeline) replaceLostSetup(ctx context.Context, unreadable bool) (Pipeline, error) {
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
			return p, p.lostSetupError(unreadable, "these settings do not reproduce the stream's newest message: "+difference)
		}
	}
	p.Given.IDHeader = hasIDHeader(newest)
	cause := "relay_state was dropped or emptied, for example by a migration tool"
	remedy := "hide the schema relay_state from migration tools"
	if unreadable {
		cause = "the role lacks privileges on relay_state, or the set-up is damaged"
		remedy = "make relay_state available as relay doctor prints"
	}
	// Applications erase delivered payloads, so the comparison leaves them out.
	payload := fmt.Sprintf("relay now publishes column %s as the payload, which it cannot check against the stream", p.Slot.Column(outbox.ColumnPayload))
	p.Log.Warn("the stored set-up is gone or unreadable: relay continues with the given flags, and the defaults for the others",
		"code", finding.SetupLost, "reason", cause+"; "+payload, "fix", "check --column, --header, --subject and --fence, and "+remedy)
	return p.with(p.Stored)
}

// contradiction returns how a stored message differs from what these settings would send, or "" if nothing shows a
// difference. It compares the fence, and then the event that the message's row gives.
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

// lostSetupError refuses the present settings as the replacement of a lost or unreadable set-up. evidence ends the
// sentence, and says what contradicts them.
func (p Pipeline) lostSetupError(unreadable bool, evidence string) error {
	what := "is gone"
	fix := "give the flags that the slot was set up with; if the present ones are right, add --change-setup"
	if unreadable {
		what = "cannot be read"
		fix += "\nrelay doctor  # prints the grants that let this role read the set-up"
	}
	return &finding.Error{
		Code: finding.SetupLost, Err: ErrSetupConflict, Fix: fix,
		Text: "the stored set-up of slot " + p.Slot.Slot + " " + what + ", and " + evidence,
	}
}
