package balance

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/quote"
)

const eraseLedgerSQL = `DELETE FROM relay_state.ledger WHERE slot = %[1]s; DELETE FROM relay_state.slots WHERE slot = %[1]s;`

// checkPredecessor refuses to take over from a polling job with a slot that was created while the job ran. That slot
// would send everything again that the job has published since.
func (r *Repair) checkPredecessor(ctx context.Context, c *comparison) error {
	sequence, err := c.PublishedByPredecessor(ctx, r.Where)
	if err != nil || sequence == 0 {
		return err
	}
	return &finding.Error{
		Code: finding.RepairRefused, Err: ErrRefused, Fix: r.startOver(c),
		Text: fmt.Sprintf("slot %q would duplicate events that another publisher has sent since the slot was created, "+
			"such as message %d of stream %s; nothing was sent", r.Slot.Slot, sequence, r.Stream),
	}
}

// startOver returns the fix for a slot that was created while another publisher ran: the steps that undo the set-up,
// and repeat the repair. The ledger has to go too. With it, the rows since the first slot would count as missing, and a
// repair sends those whatever --where says, in the order of their last update.
func (r *Repair) startOver(c *comparison) string {
	steps := []string{
		"stop that publisher; then, if the table has every unsent event, undo the set-up and repeat the repair:",
		r.Slot.Command("relay slot drop --force --drop-publication"),
	}
	if c.hasLedger() {
		steps = append(steps, fmt.Sprintf(eraseLedgerSQL, quote.SQL(r.Slot.Slot)))
	}
	if r.Failover { // the command relay repair has no flag --failover
		steps = append(steps, r.Typed("relay slot create --failover"))
	}
	again := "relay repair --where " + quote.Shell(cmp.Or(r.Where, "CONDITION"))
	if r.Only != "" {
		again += " --only " + quote.Shell(r.Only)
	}
	if r.Where == "" {
		again += "  # SQL that selects the unsent rows"
	}
	return strings.Join(append(steps, r.Typed(again)), "\n")
}
