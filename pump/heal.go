package pump

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/slot"
)

// healable reports whether a new slot would remove all failures.
func healable(found finding.List) bool {
	return !slices.ContainsFunc(found.From(finding.Fail), func(f finding.Finding) bool {
		return f.Code != finding.SlotMissing && f.Code != finding.SlotLost && f.Code != finding.SlotStale
	})
}

// heal runs the automatic repair (Config.Heal), which may replace a lost slot, and returns a new inspection. It does so
// for any slot that nobody holds, also a sound one, provided that nothing but the slot keeps this relay from leading,
// and that it could publish. Otherwise it returns state as it is. The error is a *brokerError if a lost slot has to
// wait for the broker, and a *takenError while another process repairs it.
func (p *Pump) heal(ctx context.Context, state slot.State) (slot.State, error) {
	cfg := p.cfg.Slot
	found := state.Bearable(cfg, state.JudgeOutbox(cfg))
	held := state.Slot != nil && state.Slot.Active
	if held || !healable(slices.Concat(state.JudgeServer(), found)) {
		return state, nil
	}
	roleErr := p.serverError(state.JudgeRole())
	inspectionErr := p.applyInspectionToLead(state) // also after roleErr: it puts the inspection into the status
	if err := cmp.Or(roleErr, inspectionErr); final(err) {
		return state, err
	}
	// A slot that somebody has recreated counts as lost, although it could be read: a session on it would record a gap,
	// which no automatic repair closes.
	lost := found.Err() != nil || servers.WithoutStream(state).Recreated(cfg)
	return p.healWithBroker(ctx, state, lost)
}

// healWithBroker probes the broker, runs the automatic repair, and returns a new inspection. Without a broker it
// returns state as it is, with a *brokerError if the slot is lost: a new slot would only retain WAL.
func (p *Pump) healWithBroker(ctx context.Context, state slot.State, lost bool) (slot.State, error) {
	if err := p.probeBroker(ctx); err != nil {
		if lost {
			return state, &brokerError{err}
		}
		return state, nil
	}
	p.established = true
	state = p.observe(state).State // with the facts of that probe
	busy, err := p.awaitHeal(ctx, state)
	if err != nil {
		return state, err
	}
	if busy {
		return state, &takenError{holder: "a repair"}
	}
	return p.inspect(ctx)
}

// awaitHeal calls Config.Heal. The automatic repair can take long, so meanwhile the status shows what the relay waits
// for, and that it does not hang.
func (p *Pump) awaitHeal(ctx context.Context, state slot.State) (busy bool, err error) {
	healing := startTask(ctx, func() {}, func(ctx context.Context) (bool, error) { return p.cfg.Heal(ctx, state) })
	for !healing.ended() {
		select {
		case <-healing.done:
		case now := <-time.After(standbyLook):
			p.noteAlive(now)
			p.setState(StateStandby, "the repair of the slot")
		}
	}
	return healing.value, healing.err
}
