package audit

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/postgres/state"
)

// Duty is the sweep that the short path of an automatic repair leaves to the leaders. Until one that began afterwards
// has ended, they send the rows that were never stored instead of only reporting them. Zero means none.
//
// Its value is the time of the repair in Unix microseconds, which tells it from the duty of the next one.
type Duty int64

type dutyDocument struct {
	Since Duty `json:"since"`
}

func dutySection() state.Section[dutyDocument] {
	return state.Section[dutyDocument]{Name: "duty", Version: 1}
}

// Owe stores a new duty, under which the leaders sweep and send the rows that were never stored. at is the time of the
// repair, which identifies the duty. Owe must precede the delivery of any newer event (I13).
func Owe(ctx context.Context, conn *pgx.Conn, slot string, at time.Time) error {
	// The position first gets a sign of trouble, and loses the progress of an earlier sweep. Release 0.5.0 knows no
	// duty, but sweeps after such a sign, and then reports what is unsent.
	err := positionSection().Update(ctx, conn, slot, func(r *state.Record[position]) error {
		if r.Restored || len(r.Value.Moments) == 0 {
			r.Value = position{Moments: []moment{{At: at}}}
		}
		r.Value.Signs++
		r.Value.dropSlices()
		return nil
	})
	if err != nil {
		return err
	}
	return changeDuty(ctx, conn, slot, func(Duty) Duty { return Duty(at.UnixMicro()) })
}

// LoadDuty returns the stored duty. A restored one does not count, since its rows may have been delivered after the
// backup.
func LoadDuty(ctx context.Context, conn *pgx.Conn, slot string) (Duty, error) {
	r, err := dutySection().Load(ctx, conn, slot)
	if r.Restored {
		return 0, err
	}
	return r.Value.Since, err
}

// End ends the duty, unless a later one has taken its place.
func (d Duty) End(ctx context.Context, conn *pgx.Conn, slot string) error {
	if d == 0 {
		return nil
	}
	return changeDuty(ctx, conn, slot, func(stored Duty) Duty {
		if stored == d {
			return 0
		}
		return stored
	})
}

func changeDuty(ctx context.Context, conn *pgx.Conn, slot string, change func(Duty) Duty) error {
	return dutySection().Update(ctx, conn, slot, func(r *state.Record[dutyDocument]) error {
		if r.Restored {
			r.Value.Since = 0
		}
		r.Value.Since = change(r.Value.Since)
		return nil
	})
}
