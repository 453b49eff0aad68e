package setup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/history"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/slot"
)

// Stored is the set-up that is stored with a slot. The zero value means that nothing is known.
type Stored struct {
	Setup
	// Complete means that an unspecified field has its default. Otherwise it is unknown until a relay leads.
	Complete         bool                 `json:"complete,omitzero"`
	LastLeaderServer history.LeaderServer `json:"led,omitzero"`
	Leader           Leader               `json:"leader,omitzero"`
}

// Leader has those options of the last leader by which doctor and status judge. No relay takes its options from here.
type Leader struct {
	ConfirmDelay   time.Duration `json:"confirm_delay_ns,omitzero"`
	RepairLostSlot bool          `json:"repair_lost_slot,omitzero"`
	NoSweep        bool          `json:"no_sweep,omitzero"`
	Retention      bool          `json:"retention,omitzero"`
}

// Found reports whether anything is stored.
func (s Stored) Found() bool { return s.Tables != nil }

func section() state.Section[Stored] { return state.Section[Stored]{Name: "setup", Version: 1} }

// Load reads a slot's set-up, which is zero if none is stored. The error can be state.ErrUnavailable.
func Load(ctx context.Context, conn *pgx.Conn, slot string) (Stored, error) {
	// The privileges are checked first: relays call this every few seconds, and each refused query would be a line in
	// the server's log.
	access, err := state.CheckAccess(ctx, conn)
	switch {
	case err != nil || !access.Exists:
		return Stored{}, err
	case !access.Read:
		return Stored{}, fmt.Errorf("%w: %w", state.ErrUnavailable, state.ErrDenied)
	}
	return LoadGranted(ctx, conn, slot)
}

// LoadGranted is Load for a role that is known to have access.
func LoadGranted(ctx context.Context, conn *pgx.Conn, slot string) (Stored, error) {
	r, err := section().Load(ctx, conn, slot)
	if _, invalid := r.Value.Apply(servers.Config{}); invalid != nil {
		return Stored{}, fmt.Errorf("%w: the stored set-up is damaged: %w", state.ErrUnavailable, invalid)
	}
	return r.Value, err
}

// Update changes a slot's set-up, and starts from an empty one if the stored one is damaged. It creates the schema if
// the role may.
func Update(ctx context.Context, conn *pgx.Conn, of slot.Config, change func(*Stored)) error {
	if err := state.Ensure(ctx, conn, of.Publication); err != nil {
		return err
	}
	return section().Update(ctx, conn, of.Slot, func(r *state.Record[Stored]) error {
		if _, invalid := r.Value.Apply(servers.Config{}); invalid != nil {
			r.Value = Stored{}
		}
		change(&r.Value)
		r.Value.Setup = r.Value.With(nil) // spells out the default table
		return nil
	})
}

// StoreStart updates the start time of the last leader's server in the stored set-up, if now is that server after a
// restart. It takes two round trips, changes nothing else, and never creates a set-up.
func StoreStart(ctx context.Context, conn *pgx.Conn, slot string, now history.LeaderServer) error {
	unchanged := errors.New("no earlier start is stored") // keeps Update from writing a row that was not there
	err := section().Update(ctx, conn, slot, func(r *state.Record[Stored]) error {
		if !r.Value.LastLeaderServer.Restarted(now) {
			return unchanged
		}
		r.Value.LastLeaderServer.Started = now.Started
		return nil
	})
	if errors.Is(err, unchanged) {
		return nil
	}
	return err
}
