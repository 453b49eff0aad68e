package audit

import (
	"slices"
	"time"

	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/postgres/state"
)

// position is how far the audit has come. It is stored, so that a new leader continues from it. It says which rows to
// check next, and proves nothing about any row.
type position struct {
	// Moments are those of recent passes, oldest first. Every row that was written before the first is checked.
	Moments []moment `json:"marks"`
	// Sequence is the stream's last one that the ledger was seen to account for.
	Sequence uint64 `json:"sequence"`
	History  string `json:"history"` // names cluster, timeline, slot and stream
	Gap      string `json:"gap,omitempty"`
	// Signs counts the signs of trouble, and Swept is that count at the start of the last finished sweep.
	Signs int `json:"signs,omitempty"`
	Swept int `json:"swept,omitempty"`
	// AccountedChecked means that checkAccounted is done. A leader of release 0.4.0 drops this key.
	AccountedChecked bool `json:"claims_checked,omitempty"`

	// A leader of release 0.5.0 drops these keys.
	Duty  Duty      `json:"duty,omitempty"` // the last one for which a sign was counted
	Sweep *Progress `json:"sweep,omitempty"`
	// SinceSweep is the most that a pass over the new rows has found since the last sweep began.
	SinceSweep faults     `json:"since_sweep,omitzero"`
	Backdating backdating `json:"backdating,omitzero"`
}

// faults counts events.
type faults struct {
	Missing uint64 `json:"missing"`
	Unknown uint64 `json:"unknown"`
}

func (f faults) any() bool { return f != faults{} }

func (f faults) atLeast(other faults) faults {
	return faults{max(f.Missing, other.Missing), max(f.Unknown, other.Unknown)}
}

// moment is a time with the transactions that may have written rows by then.
type moment struct {
	At   time.Time `json:"at"`   // by PostgreSQL's clock
	Xmin uint64    `json:"xmin"` // older transactions had ended
	Next uint64    `json:"next"` // no transaction had this id, or a later one
}

func positionSection() state.Section[position] {
	return state.Section[position]{Name: "position", Version: 1}
}

// hasUnsweptSign reports whether there has been a sign of trouble since the last finished sweep began.
func (p *position) hasUnsweptSign() bool { return p.Signs != p.Swept }

// settleSignsBefore notes that a sweep has dealt with the signs of trouble from before its start.
func (p *position) settleSignsBefore(sweep *origin) { p.Swept = sweep.Signs }

// accountThrough notes that the ledger accounts for the stream up to a sequence.
func (p *position) accountThrough(sequence uint64) { p.Sequence = max(p.Sequence, sequence) }

// recheckAfter makes the next pass account for everything after a sequence.
func (p *position) recheckAfter(sequence uint64) { p.Sequence = min(p.Sequence, sequence) }

// beginSweep returns the origin of a sweep that begins now, and forgets the faults that this sweep will count again.
func (p *position) beginSweep(now *facts) origin {
	p.SinceSweep = faults{}
	return origin{At: now.At, Horizon: now.horizon(), Signs: p.Signs, Duty: now.duty}
}

// beginSlices begins a sweep with the newest rows, where an event that a repair has left is most likely.
func (p *position) beginSlices(now *facts) {
	p.Sweep = &Progress{
		Origin: p.beginSweep(now), Walk: rowset.Walk{Rest: rowset.AllRows(), NewestFirst: true},
		OfRows: rowset.EstimateRows(now.plainTables()), OfBlocks: now.blocks(),
	}
}

// dropSlices forgets the progress of a sweep in slices. Unless that sweep has passed, it stays due.
func (p *position) dropSlices() { p.Sweep = nil }

// outdatedBy reports whether what a sweep has seen so far no longer counts.
func (p *position) outdatedBy(now *facts) bool {
	return p.isNewDuty(now.duty) || p.History != now.history
}

// isNewDuty reports whether there is a duty for which no sign has been counted yet.
func (p *position) isNewDuty(d Duty) bool { return d != 0 && d != p.Duty }

// adopt takes the history, the gap and the duty of a check into the position, so that each counts as a sign of trouble
// only once. History names cluster, timeline, slot and stream. If it has changed, the position keeps only the time of
// its oldest moment, and goes back to the sequence at which the stream was last seen, 0 for a new stream.
func (p *position) adopt(now *facts) {
	if p.History != now.history { // the transaction ids and sequences are of another history
		p.Moments = []moment{{At: p.Moments[0].At, Xmin: now.Xmin}}
		p.recheckAfter(now.stream.Before.LastSeq)
	}
	p.History = now.history
	p.Gap = now.gap
	p.Duty = now.duty
	p.recheckAfter(now.stream.Observed.LastSeq) // the broker may have gone back
}

const mostMoments = 8

// passStart returns the moment from which a pass over the new rows must read, and the moments that the position keeps
// after that pass. moments are those of the earlier passes, oldest first and never empty. Every row that was written
// before the first of them is checked.
//
// A row becomes visible when its transaction commits, which can be long after its created_at. So a stretch of time
// stays open until the writers that were running at its end have ended. Then it is read once more. Meanwhile a pass
// reads only what is new, so a long transaction does not make every pass longer.
func passStart(moments []moment, now moment) (from moment, next []moment) {
	next = append(slices.Clone(moments), now)
	closed := 0 // the index of the newest moment whose writers have all ended, or else of the oldest
	for i, m := range next {
		if m.Next <= now.Xmin {
			closed = i
		}
	}
	// Usually the pass begins at the previous one. If a stretch has just closed, it begins at the oldest moment
	// instead, and the moments before the closed one are dropped.
	from = moments[len(moments)-1]
	if closed > 0 {
		from = moments[0]
	}
	next = next[closed:]
	if len(next) > mostMoments { // a dropped moment only keeps a stretch open for longer
		next = slices.Delete(next, mostMoments/2, mostMoments/2+1)
	}
	return from, next
}
