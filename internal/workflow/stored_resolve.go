package workflow

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/setup"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// ErrSetupConflict is the error of settings that contradict the stored set-up, or the messages in the stream.
var ErrSetupConflict = errors.New("the settings contradict the slot's set-up")

// Resolve returns the pipeline with the stored set-up in place of the defaults. Every workflow but Run expects that.
func (p Pipeline) Resolve(ctx context.Context) (Pipeline, error) {
	var stored setup.Stored
	err := p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		stored, err = setup.Load(ctx, conn, p.Slot.Slot)
		return err
	})
	if err != nil && !errors.Is(err, state.ErrUnavailable) {
		return p, servers.Explain("cannot read the stored set-up", err)
	}
	return p.with(stored)
}

// AdviseOnLostStream gives the error of a missing stream a fix that recreates the stream with its accepted settings,
// which are stored with the slot. It returns any other error as it is.
func (p Pipeline) AdviseOnLostStream(ctx context.Context, err error) error {
	if !errors.Is(err, stream.ErrStreamMissing) {
		return err
	}
	var accepted setup.StreamSettings
	if p.Stored.Found() {
		_ = p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) { // the error has a fix without them, too
			accepted, err = setup.Accepted(ctx, conn, p.Slot.Slot)
			return err
		})
	}
	return accepted.Advise(p.Stream, p.Subject.String(), err)
}

// with returns the pipeline for a stored set-up. The given settings take precedence over it.
func (p Pipeline) with(stored setup.Stored) (_ Pipeline, err error) {
	p.Stored = stored
	p.Config, err = p.effective().Apply(p.Config)
	return p, err
}

func (p Pipeline) effective() setup.Setup { return p.Given.Over(p.Stored.Setup) }

// Remembered reports whether the stored set-up makes the given settings redundant.
func (p Pipeline) Remembered() bool {
	return p.Stored.Found() && setup.Diff(p.Stored.Setup, p.effective()) == nil
}

// CheckSetup refuses settings that contradict the stored ones. It precedes whatever sends events or abandons rows.
func (p Pipeline) CheckSetup(ctx context.Context) error {
	changes := p.Stored.Contradictions(p.Given)
	// An incomplete set-up may not name the stream, but the slot's record does.
	if changes == nil && !p.Stored.Complete {
		err := p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
			catalog, err := slot.Inspect(ctx, conn, p.Slot)
			changes = p.otherStream(catalog)
			return err
		})
		if err != nil {
			return servers.Explain("cannot ask PostgreSQL", err)
		}
	}
	if changes == nil {
		return nil
	}
	return conflict("use the set-up that relay runs with; to change it, give --change-setup to run, setup or repair",
		"slot %q has another set-up: this command would use %s", p.Slot.Slot, changes)
}

// otherStream returns the change from the stream in the slot's record to the one in effect, if any. It stands in for a
// complete set-up: the stream's name is the one setting that earlier releases recorded.
func (p Pipeline) otherStream(catalog slot.State) setup.Changes {
	begin, _ := catalog.Begin(p.Slot)
	if p.Stored.Complete || begin.Stream.Name == "" {
		return nil
	}
	return setup.Diff(setup.Setup{Stream: begin.Stream.Name}, setup.Setup{Stream: p.Stream})
}

func conflict(fix, format string, args ...any) error {
	return &finding.Error{Code: finding.SetupConflict, Err: ErrSetupConflict, Text: fmt.Sprintf(format, args...), Fix: fix}
}
