package balance

import (
	"context"
	"errors"

	"github.com/relay/relay/internal/evidence/audit"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/postgres/state"
)

// selection chooses between the short path and the long one.
func (h *healer) selection(ctx context.Context) (reconcile.Selection, error) {
	path, err := reconcile.InspectPath(ctx, h.conn, h.Slot, h.state.State, h.Sweeps)
	if err != nil {
		return reconcile.Selection{}, err
	}
	h.path = &path
	if path.Obstacle() == "" && path.Widening() != "" { // logged before the comparison, which can then take minutes
		h.Log.Info("the repair must compare a wide window", "from", path.From().UTC(), "reason", path.Widening())
	}
	return path.Selection(), nil
}

// errWouldRefuse ends an examination on the short path if the rows before its lookback must not be left to the sweep.
// The examination is then repeated on the long path.
var errWouldRefuse = errors.New("relay would refuse to send a skipped event")

// mayLeaveRest returns errWouldRefuse if the rows before the lookback must not be left to the sweep. A slot that stays
// may have skipped some of them, and the sweep would send those, so the refusals must be applied now.
func (h *healer) mayLeaveRest(ctx context.Context, c *comparison) error {
	if !c.Selection.OnShortPath() {
		return nil
	}
	err := h.checkAll(ctx, c)
	if errors.Is(err, ErrRefused) {
		return errWouldRefuse
	}
	return err
}

// leaveRest stores the duty to sweep if the comparison has seen only the rows of its lookback. It has selected those by
// created_at, which does not prove that the older ones were delivered (I13).
func (h *healer) leaveRest(ctx context.Context, c *comparison) error {
	if !c.Selection.OnShortPath() {
		h.Log.Info("compared all rows that no sweep has verified",
			"compared", "unverified", "reason", c.Selection.Obstacle())
		return nil
	}
	h.Log.Info("compared the recent rows; a sweep follows beside delivery",
		"compared", "window", "from", h.path.From().UTC())
	return audit.Owe(ctx, h.conn, h.Slot.Slot, h.state.At)
}

// endDuty keeps a leader from sending, under the duty of an earlier repair, what this one refuses to send. Its sweep
// then only reports.
func (h *healer) endDuty(ctx context.Context) error {
	if !h.state.KeepsLedger() {
		return nil
	}
	duty, err := audit.LoadDuty(ctx, h.conn, h.Slot.Slot)
	if errors.Is(err, state.ErrUnavailable) {
		return nil
	}
	if err != nil {
		return err
	}
	return duty.End(ctx, h.conn, h.Slot.Slot)
}
