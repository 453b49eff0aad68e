package balance

import (
	"context"
	"errors"

	"github.com/relay/relay/internal/evidence/audit"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/postgres/state"
)

// selection returns the rows to compare: only the recent ones on the short path, and on the long path all that no sweep
// has verified. It keeps the facts behind that choice in h.path.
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

// checkShortPath returns errWouldRefuse if the comparison took the short path, and the older rows must not be left to
// the sweep. A slot that stays may have skipped some of them, and the sweep would send those without applying the
// refusals, so they are applied now.
func (h *healer) checkShortPath(ctx context.Context, c *comparison) error {
	if !c.Selection.OnShortPath() {
		return nil
	}
	err := h.checkAll(ctx, c)
	if errors.Is(err, ErrRefused) {
		return errWouldRefuse
	}
	return err
}

// leaveOlderToSweep stores the duty of the audit's sweep to send the older rows, if the comparison took the short path
// and so has seen only the recent rows. It has selected those by created_at, which does not prove that the older ones
// were delivered (I13). On the long path it only logs.
func (h *healer) leaveOlderToSweep(ctx context.Context, c *comparison) error {
	if !c.Selection.OnShortPath() {
		h.Log.Info("compared all rows that no sweep has verified",
			"compared", "unverified", "reason", c.Selection.Obstacle())
		return nil
	}
	h.Log.Info("compared the recent rows; a sweep follows beside delivery",
		"compared", "window", "from", h.path.From().UTC())
	return audit.Owe(ctx, h.conn, h.Slot.Slot, h.state.At)
}

// endDuty ends the sweep's duty to send missing events, if an earlier repair has left one. Otherwise a leader would
// send what this repair refuses to send. The sweep then only reports.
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
