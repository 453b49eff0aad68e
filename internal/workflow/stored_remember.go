package workflow

import (
	"cmp"
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/setup"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/slot"
)

// storeSetup makes the set-up in effect the slot's own, and logs what that changes.
func (p Pipeline) storeSetup(ctx context.Context) error {
	return p.store(ctx, p.replace)
}

// replace puts the given settings over the stored ones. If the stored set-up has been erased since this process read
// it, the copy that it has read is the base.
func (p Pipeline) replace(s *setup.Stored) {
	if !s.Found() {
		*s = p.Stored
	}
	s.Setup = p.Given.Over(s.Setup)
	s.Complete = true
}

// remember stores the set-up after a slot was created, or was found to exist. With --change-setup the given settings
// replace the stored ones. Otherwise they are merged into those, and the ones that have no effect yet are logged. whole
// means that the caller has also set up the stream.
func (p Pipeline) remember(ctx context.Context, made slot.Created, whole bool) error {
	if p.ChangeSetup {
		return p.warnIfUnavailable(p.storeSetup(ctx))
	}
	var ignored setup.Changes
	err := p.store(ctx, func(s *setup.Stored) {
		p.mergeInto(s, !made.Existed, whole)
		ignored = s.Contradictions(p.Given)
	})
	if ignored != nil {
		p.Log.Info("the stored set-up stays until a relay leads with these settings", "differences", ignored.String())
	}
	return p.warnIfUnavailable(err)
}

// mergeInto puts the given settings into an incomplete stored set-up. With a complete one, a relay with other settings
// may be leading, so only the tables, the failover property and a new slot's publication change.
//
// The set-up of a new slot becomes complete if whole is set: what it leaves unspecified then has its default.
func (p Pipeline) mergeInto(s *setup.Stored, newSlot, whole bool) {
	// A new slot on another publication does not inherit the tables of the former one.
	otherPublication := cmp.Or(s.Publication, slot.DefaultPublication) != p.Slot.Publication
	if newSlot && otherPublication {
		s.Publication = p.Slot.Publication
		s.Tables = p.effective().Tables
	}
	if !s.Complete {
		// The given settings win, except for the tables: the stored ones stay, and With adds the others.
		tables := setup.Setup{Tables: s.Tables}
		s.Setup = tables.Over(p.Given.Over(s.Setup))
		s.Complete = whole && newSlot
	}
	s.Setup = s.With(p.Slot.Tables)
	s.Failover = cmp.Or(p.Given.Failover, s.Failover)
}

// warnIfUnavailable turns the error of an unavailable state into a warning.
func (p Pipeline) warnIfUnavailable(err error) error {
	if errors.Is(err, state.ErrUnavailable) {
		p.warnUnstored(err)
		return nil
	}
	return err
}

// store changes the stored set-up over a new connection, and logs the differences.
func (p Pipeline) store(ctx context.Context, change func(*setup.Stored)) error {
	var changes setup.Changes
	err := p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		return setup.Update(ctx, conn, p.Slot, func(s *setup.Stored) {
			before := *s
			change(s)
			changes = before.Changes(s.Setup)
		})
	})
	if err != nil {
		return servers.Explain("cannot store the set-up", err)
	}
	if changes != nil {
		p.Log.Info("the stored set-up is changed", "slot", p.Slot.Slot, "changes", changes.String())
	}
	return nil
}

// warnUnstored logs why the state is unavailable, and what helps.
func (p Pipeline) warnUnstored(err error) {
	if errors.Is(err, state.ErrDenied) {
		err = state.ErrDenied // the log gets only this cause
	}
	fix := "relay doctor"
	if published, is := errors.AsType[*state.PublishedError](err); is {
		fix = published.Fix(p.Slot.TableNames()) + "\nrelay doctor  # prints the DDL of relay_state"
	}
	p.Log.Warn("the set-up cannot be stored, so every command needs its flags",
		"code", finding.StateUnavailable, "reason", human.OneLine(err.Error()), "fix", fix)
}
