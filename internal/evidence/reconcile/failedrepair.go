package reconcile

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/slot"
)

// failedRepair is the last failure of the automatic repair. It is stored so that status can show it on any host.
type failedRepair struct {
	At      time.Time `json:"at"`
	Host    string    `json:"host"` // of the relay
	Reason  string    `json:"reason"`
	NoSpace bool      `json:"no_space,omitempty"` // in that relay's temporary directory
	Starved bool      `json:"starved,omitempty"`  // it keeps giving way
	// Slot is where the slot stood. The failure is over once that changes, so nothing has to erase it.
	Slot slotPosition `json:"slot"`
}

type slotPosition struct {
	Start     slot.JSONLSN `json:"start"`     // of the last slot that relay has created
	Confirmed slot.JSONLSN `json:"confirmed"` // 0 without a slot
}

func positionOf(s slot.State, cfg slot.Config) slotPosition {
	begin, _ := s.Begin(cfg)
	at := slotPosition{Start: begin.Start}
	if s.Slot != nil && s.Slot.ConfirmedFlushLSN != nil {
		at.Confirmed = slot.JSONLSN(*s.Slot.ConfirmedFlushLSN)
	}
	return at
}

func failedRepairSection() state.Section[failedRepair] {
	return state.Section[failedRepair]{Name: "failed_repair", Version: 1}
}

const noSpaceFix = "free space in that relay's temporary directory, or restart it with a larger TMPDIR"

// RepairFailed stores why an automatic repair has failed, and returns that for the log. The cause can lie with either
// server or with relay's own host, so only PostgreSQL's own errors get advice about PostgreSQL.
func RepairFailed(ctx context.Context, conn *pgx.Conn, cfg slot.Config, cause error) error {
	found := finding.Of("", cause)
	failure := failedRepair{Reason: found.Text, NoSpace: errors.Is(cause, extsort.ErrNoSpace)}
	switch {
	case failure.NoSpace:
		found.Fix = noSpaceFix
	case errors.As(cause, new(*pgconn.PgError)):
		found.Fix = slot.Explain(cause).Fix
	}
	failure.store(ctx, conn, cfg)
	return &finding.Error{
		Code: finding.RepairFailed, Err: cause,
		Text: "the repair of the slot has failed: " + found.Text, Fix: found.Fix,
	}
}

// RepairStarved is RepairFailed for a repair that keeps giving way. The reason is that of rowset.Restarts.
func RepairStarved(ctx context.Context, conn *pgx.Conn, cfg slot.Config, reason string) error {
	failedRepair{Reason: reason, Starved: true}.store(ctx, conn, cfg)
	return &finding.Error{
		Code: finding.RepairFailed, Err: errors.New("the repair of the slot keeps restarting: " + reason),
		Fix: diagnosis.RestartsFix,
	}
}

// store saves the failure in relay_state, with the time, the host and the slot's position, so that status can show it.
// It ignores errors, because the log has the failure, too.
func (f failedRepair) store(ctx context.Context, conn *pgx.Conn, cfg slot.Config) {
	now, err := slot.Inspect(ctx, conn, cfg) // the attempt may have changed the slot or its record
	if err != nil {
		return
	}
	f.At = now.At
	f.Slot = positionOf(now, cfg)
	f.Host, _ = os.Hostname() // it is only a hint
	_ = failedRepairSection().Update(ctx, conn, cfg.Slot, func(r *state.Record[failedRepair]) error {
		r.Value = f
		return nil
	})
}

// CheckFailedRepair reports the last failure of the automatic repair, until a repair succeeds or the slot delivers.
func CheckFailedRepair(ctx context.Context, conn *pgx.Conn, cfg slot.Config, s slot.State) (l finding.List, err error) {
	delivers := s.Slot != nil && s.Slot.Active
	if delivers || !s.KeepsLedger() {
		return nil, nil
	}
	r, err := failedRepairSection().Load(ctx, conn, cfg.Slot)
	// The stored failure holds while the slot is as the repair has left it. One from a restored dump may be stale.
	if f := r.Value; r.Found && !r.Restored && f.Slot == positionOf(s, cfg) {
		fix := "remove that cause, on which the relay's log may have advice; a running relay keeps trying"
		if f.NoSpace {
			fix = noSpaceFix
		}
		if f.Starved {
			fix = diagnosis.RestartsFix
		}
		l.Add(finding.Fail, "repair", finding.RepairFailed, fix, "the relay on %s could not repair the slot at %s: %s",
			human.OneLine(f.Host), f.At.UTC().Format(time.RFC3339), human.OneLine(f.Reason))
	}
	return l, optional(err)
}
