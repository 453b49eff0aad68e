package verdict

// Kind is what became of a row's event.
type Kind uint8

// The kinds.
const (
	Unknown  Kind = iota // there is no evidence either way
	Stored               // the stream has it
	Expired              // it was stored, and the stream removed it by its own rules
	Accepted             // the operator has abandoned it
	Presumed             // the slot passed it before a leader wrote receipts
	Pending              // the slot has yet to deliver it
	Missing              // it was never stored
	Removed              // it was stored, and then purged, deleted or lost
	Reused               // another event was stored under its id
	Earlier              // its row existed before relay served the table
	Kinds
)

// Settled reports whether the row is no longer needed.
func (k Kind) Settled() bool { return k == Stored || k == Expired || k == Accepted || k == Presumed }

// Faulty reports whether the operator has to act.
func (k Kind) Faulty() bool { return k == Unknown || k == Missing || k == Removed || k == Reused }
