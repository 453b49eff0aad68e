package reconcile

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/postgres/state"
)

func summarySection() state.Section[*diagnosis.Summary] {
	return state.Section[*diagnosis.Summary]{Name: "audit", Version: 1}
}

// LoadSummary returns the stored summary, nil if there is none to trust.
func LoadSummary(ctx context.Context, conn *pgx.Conn, slot string) (*diagnosis.Summary, error) {
	r, err := summarySection().Load(ctx, conn, slot)
	if r.Restored || errors.Is(err, state.ErrUnavailable) {
		return nil, nil
	}
	return r.Value, err
}

// SaveSummary stores a summary where state is available, unless a later one is there.
func SaveSummary(ctx context.Context, conn *pgx.Conn, slot string, s *diagnosis.Summary) error {
	return optional(summarySection().Update(ctx, conn, slot, func(r *state.Record[*diagnosis.Summary]) error {
		r.Value = diagnosis.LatestWithStored(r.Value, s)
		return nil
	}))
}

// SaveRestarts adds to the stored summary why the sweep keeps restarting. The result of a later sweep replaces that.
func SaveRestarts(ctx context.Context, conn *pgx.Conn, slot, reason string) error {
	return optional(summarySection().Update(ctx, conn, slot, func(r *state.Record[*diagnosis.Summary]) error {
		if r.Value == nil || r.Restored { // the update would make a restored summary trusted again
			r.Value = &diagnosis.Summary{ComparedAt: time.Now().UTC(), Partial: true}
		}
		r.Value.Restarts = reason
		return nil
	}))
}

// ClearRestarts removes that reason, if there is one.
func ClearRestarts(ctx context.Context, conn *pgx.Conn, slot string) error {
	stored, err := LoadSummary(ctx, conn, slot)
	if err != nil || stored == nil || stored.Restarts == "" {
		return err
	}
	return SaveRestarts(ctx, conn, slot, "")
}

// optional drops the error of a state that is not available.
func optional(err error) error {
	if errors.Is(err, state.ErrUnavailable) {
		return nil
	}
	return err
}
