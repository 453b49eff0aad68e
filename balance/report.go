package balance

import "github.com/relay/relay/slot"

// Kind is the result of the comparison for one event.
type Kind uint8

// The kinds. Doubled, OutOfOrder and WithoutRow are those of messages. Each row has one of the others.
const (
	Missing    Kind = iota // the stream should have the event, and does not
	Stored                 // the stream has the event
	Pending                // relay still has to store the event
	Unstorable             // no stream can store the event as it is
	Expired                // the event was stored, and the stream has removed it by its own rules
	Earlier                // the event is older than relay's service for the table, and the stream does not have it
	IDReused               // the stream has another event with the same id

	Doubled    // the stream has the event once more
	OutOfOrder // the event is in the stream behind a later one
	WithoutRow // the stream has the event, and the table does not
	kinds

	// These have no place in Report.Counts and Report.Examples: see [Report.Count].
	Unknown  = kinds     // there is no evidence either way; of a trace also: neither table nor stream has the event
	Accepted = kinds + 1 // the operator has abandoned the event
	Presumed = kinds + 2 // the slot passed the event before a leader wrote receipts
)

// String returns the name of the kind in JSON.
func (k Kind) String() string {
	return [...]string{
		"missing", "stored", "waiting", "unstorable", "expired", "earlier", "id_reused", "doubled", "out_of_order", "without_row",
		"unknown", "accepted", "presumed",
	}[k]
}

// Example is an event of some kind.
type Example struct {
	ID      string `json:"id"`
	Subject string `json:"subject"`
	Reason  string `json:"reason"` // detail on its state; may be empty
}

// mostExamples is the largest number of examples of one kind.
const mostExamples = 100

// Report is the result of a comparison.
type Report struct {
	Rows       uint64 // in the table
	Sent       uint64 // by the repair before this comparison
	Repeated   uint64 // of those, at most so many had been stored before
	Counts     [kinds]uint64
	Examples   [kinds][]Example
	WaitingWAL int64    // bytes of WAL that the slot has not confirmed, if events are pending
	Untold     []string // what the comparison could not find out, and why
	MendSQL    string   // inserts the first unstorable event again, once a person has corrected the statement
	// RenumberSQL inserts all rows with a reused id again, with new ids. It is empty if relay cannot make those up.
	RenumberSQL string
	// NoteSQL is set after a repair that may not record with the slot that nothing is missing.
	NoteSQL string
	// SettledSQL is set after a repair that leaves rows from before relay's service, which retention keeps. With this
	// statement the publication's owner abandons them. It fails if the publication's comment has changed since.
	//
	// Deprecated: Use [Accept].
	SettledSQL string

	Removed    uint64   // of the missing events: they were stored, and then purged, deleted or lost
	RolledBack uint64   // of the messages without a row: a failover or a restore has undone their transactions
	Undecided  bool     // the slot did not catch up in time, so some of the pending events may be missing
	Uncompared []string // for each table with rows that was not compared, the command or statement that changes that
	// MayBeLost has the times without a slot in which the table did not keep its rows. No comparison can find their
	// events, so they stay here until [Accept] clears them.
	MayBeLost []slot.Interval
	// Acceptable has those of them that Accept.Agree is asked about.
	Acceptable []slot.Interval

	// Vanished counts the events that the repair had planned, and whose rows left the table before it could send them.
	// No later comparison finds them. VanishedIDs has up to 100 of their ids, if those are UUIDs.
	Vanished    uint64
	VanishedIDs []string
	// OrderLost means that the repair has announced the order of the commits, and could not keep to it.
	OrderLost bool

	further [Presumed + 1 - kinds]struct {
		count    uint64
		examples []Example
	}
}

// Balanced reports whether every event is known to be delivered, pending, or not relay's to deliver.
func (r *Report) Balanced() bool { return !r.Faulty() && !r.Undecided }

// Faulty reports whether the operator has to act.
func (r *Report) Faulty() bool {
	unsettled := r.Counts[Missing] + r.Counts[Unstorable] + r.Counts[IDReused] + r.Count(Unknown)
	lacksEvents := unsettled > 0 || r.Vanished > 0
	// The counts say nothing about a table that was not compared, or about a time whose rows were not kept.
	incomplete := len(r.Uncompared) > 0 || len(r.MayBeLost) > 0
	return lacksEvents || incomplete
}

// Count returns the number of events of any kind.
func (r *Report) Count(k Kind) uint64 {
	count, _ := r.of(k)
	return *count
}

// ExamplesOf returns up to 100 events of any kind.
func (r *Report) ExamplesOf(k Kind) []Example {
	_, examples := r.of(k)
	return *examples
}

func (r *Report) of(k Kind) (*uint64, *[]Example) {
	if k < kinds {
		return &r.Counts[k], &r.Examples[k]
	}
	return &r.further[k-kinds].count, &r.further[k-kinds].examples
}

// count adds one event to a kind, and returns the new number.
func (r *Report) count(k Kind) uint64 {
	count, _ := r.of(k)
	*count++
	return *count
}

func (r *Report) example(k Kind, e Example) {
	if _, examples := r.of(k); len(*examples) < mostExamples {
		*examples = append(*examples, e)
	}
}
