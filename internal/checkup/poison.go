package checkup

import (
	"context"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// poisonPatience bounds the look at the first pending event: PostgreSQL may have to read much WAL before it.
const poisonPatience = 3 * time.Second

// judgeNextEvent reports whether the next relay will halt at once. It looks only while no relay holds the slot, and says
// nothing if it cannot look.
func judgeNextEvent(ctx context.Context, c servers.Config, s *slot.State, to stream.State, maxPayload int64) (l finding.List) {
	if s.InRecovery || s.Slot == nil || s.FlushLSN == nil || to.Name == "" || s.Slot.Active || s.Slot.Lost() ||
		s.Slot.Type != "logical" || s.Slot.UnconfirmedBytes == nil || *s.Slot.UnconfirmedBytes == 0 || s.Findings(c.Slot).Err() != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, poisonPatience)
	defer cancel()
	database, err := c.DatabaseFor(ctx)
	if err != nil {
		return nil
	}
	rules := to.Rules(c.Subject, maxPayload, len(c.Slot.Slot)+1+len(s.SystemID))
	if halts, err := pump.Ahead(ctx, database, c.Slot, *s.FlushLSN, rules); err == nil && halts != nil {
		l = append(l, finding.Of("next_event", halts))
	}
	return l
}
