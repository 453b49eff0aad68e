package balance

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/healing"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/slot"
)

// journal is what one replacement of the slot leaves to the next. The repair's lock keeps two from changing it at once.
type journal struct {
	// Open means that a relay has begun to examine or replace the slot. If there is no room for a copy, the examination
	// reads the slot itself, which erases the sign that the slot is new. After a crash only Open then tells the next
	// relay to examine it.
	Open   bool        `json:"open"`
	Server string      `json:"server"` // timeline and start time
	Healed []time.Time `json:"healed"` // recently, on that server
	// Sending means that the rules have admitted an automatic repair on that server, which has not ended. Recent means
	// that all holes were then the lost slot's own. The next repair cannot tell that, since they no longer follow the
	// last receipt.
	Sending bool `json:"sending,omitempty"`
	Recent  bool `json:"recent,omitempty"`
	Manual  bool `json:"manual,omitempty"` // an operator's repair has begun to send from that server
	// RecentAfter is Recent for such a repair. It has the begin of the lost slot, and so ends when that slot is
	// replaced.
	RecentAfter slot.JSONLSN `json:"recent_after,omitempty"`
}

func journalSection() state.Section[journal] { return state.Section[journal]{Name: "heal", Version: 1} }

// loadJournal reads the journal of the slot's repairs. It is empty for a role without all privileges on relay_state. If
// it was written before a restart or a failover, only Open is kept. Healed keeps only the repairs within
// healing.LoopPeriod.
func loadJournal(ctx context.Context, conn *pgx.Conn, name string, s slot.State) (journal, error) {
	if !s.KeepsLedger() {
		return journal{}, nil
	}
	r, err := journalSection().Load(ctx, conn, name)
	j := r.Value
	server := s.Timeline + " " + s.Started.UTC().Format(time.RFC3339Nano)
	if j.Server != server {
		j = journal{Open: j.Open, Server: server}
	}
	j.Healed = slices.DeleteFunc(j.Healed, func(at time.Time) bool { return s.At.Sub(at) > healing.LoopPeriod })
	return j, err
}

func (j *journal) save(ctx context.Context, conn *pgx.Conn, name string) error {
	return journalSection().Update(ctx, conn, name, func(r *state.Record[journal]) error {
		r.Value = *j
		return nil
	})
}

// hasSent reports whether a repair from this server may have stored events. Once they are consumed, they look like
// those of a second primary.
func (j *journal) hasSent() bool { return j.Sending || j.Manual }

// recallDoubts lets a comparison send the rows in doubt that an interrupted repair was sending. The receipts of that
// repair follow the holes, so the comparison alone would take them for old ones, and leave those rows unsent.
func (j *journal) recallDoubts(c *comparison) {
	begin, _ := c.State.Begin(c.Slot)
	byRelay := j.Sending && j.Recent
	byOperator := j.RecentAfter != 0 && j.RecentAfter == begin.LSN
	if (byRelay || byOperator) && c.HolesInLedger() {
		c.doubts.Recent = true
	}
}

// onlyRecentHoles reports whether the ledger has no holes other than those that the loss of the slot has opened.
func (c *comparison) onlyRecentHoles() bool { return c.doubts.Recent || c.doubts.Holes == 0 }

// noteManual notes in the journal what the next repair must know if this manual one is interrupted: that it may have
// stored events, and whether all holes of the ledger come from the loss of this slot. It is the policy of a repair to
// which the operator has agreed, and so refuses nothing.
func noteManual(ctx context.Context, conn *pgx.Conn, c *comparison) error {
	if !c.State.KeepsLedger() {
		return nil
	}
	j, err := loadJournal(ctx, conn, c.Slot.Slot, c.State.State)
	if err != nil {
		return unlessUnavailable(err)
	}
	j.recallDoubts(c)
	j.Manual = true
	j.Recent = false // of an interrupted automatic repair: RecentAfter takes over, and ends with this slot
	if c.onlyRecentHoles() {
		begin, _ := c.State.Begin(c.Slot)
		j.RecentAfter = begin.LSN
	}
	return unlessUnavailable(j.save(ctx, conn, c.Slot.Slot))
}

// unlessUnavailable lets a role without relay_state go on without the journal.
func unlessUnavailable(err error) error {
	if errors.Is(err, state.ErrUnavailable) {
		return nil
	}
	return err
}
