package pump

import "github.com/jackc/pglogrepl"

// Receipts is the progress of whatever records the calls of publisher.Config.Stored.
type Receipts interface {
	// Progress returns how many receipts were taken, and how many of them no longer hold back a confirmation. It must
	// release each within seconds, written or not.
	Progress() (taken, released uint64)
	// Notify sets a function to call when receipts were released.
	Notify(wake func())
}

// receiptGate holds an LSN back until the receipts of its events are written. After a crash PostgreSQL then sends again
// every event that lacks one.
type receiptGate struct {
	receipts Receipts      // nil: the gate is open
	open     pglogrepl.LSN // may be confirmed: all its receipts are released
	held     pglogrepl.LSN // the next LSN to open
	awaited  uint64        // held opens when so many receipts are released
}

// pass returns how much of the watermark low may be confirmed without passing an event whose receipt is outstanding:
// taken at the ack, and not yet released by its writer. Under steady load some always are, so the gate does not wait
// for all of them. It remembers one LSN (held) with the number of receipts taken by then (awaited). When so many are
// released, that LSN may be confirmed (open), and low takes its place.
func (g *receiptGate) pass(low pglogrepl.LSN) pglogrepl.LSN {
	if g.receipts == nil {
		return low
	}
	switch taken, released := g.receipts.Progress(); {
	case released >= taken:
		g.open = low
		g.held = low
		g.awaited = taken
	case released >= g.awaited:
		g.open = g.held
		g.held = low
		g.awaited = taken
	}
	return g.open
}

// Passed returns the LSN that a leader would confirm without a confirm delay, else 0. It is safe for concurrent use.
func (p *Pump) Passed() pglogrepl.LSN { return pglogrepl.LSN(p.passed.Load()) }
