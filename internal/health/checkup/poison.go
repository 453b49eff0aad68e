package checkup

import (
	"context"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/slot"
)

// poisonPatience bounds the look at the first pending event: PostgreSQL may have to read much WAL before it.
const poisonPatience = 3 * time.Second

// checkNextEvent reports whether the next relay will halt at once, because the first pending transaction has a poison
// event, or a row under a name that the slot has never served. It looks only while no relay holds a usable slot, and
// says nothing if it cannot look.
func (s *inspection) checkNextEvent(ctx context.Context) (l finding.List) {
	if s.stream == nil || !unread(s.state) {
		return nil
	}
	if s.state.Findings(s.Slot).Err() != nil { // the catalog has a failure, which is reported elsewhere
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, poisonPatience)
	defer cancel()
	database, err := s.DatabaseFor(ctx)
	if err != nil {
		return nil
	}
	originBytes := len(s.Slot.Slot) + len("@") + len(s.state.SystemID) // the origin's header adds to a message's size
	rules := s.stream.Rules(s.Subject, s.maxPayload, originBytes)
	halts, err := pump.AheadWith(ctx, database, s.Slot, s.state.Decoder(s.Slot), *s.state.FlushLSN, rules)
	if err == nil && halts != nil {
		l = append(l, finding.Of("next_event", halts))
	}
	return l
}

// unread reports whether the slot has WAL to send, and no reader.
func unread(s *slot.State) bool {
	return unconfirmed(s.Slot) && !s.Slot.Active && s.FlushLSN != nil
}

// unconfirmed reports whether a usable slot lags behind the end of the WAL. s may be nil.
func unconfirmed(s *slot.Slot) bool {
	if s == nil || s.Type != "logical" || s.Lost() {
		return false
	}
	return human.ValueOr(s.UnconfirmedBytes, 0) > 0
}
