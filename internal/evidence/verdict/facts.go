package verdict

// Row is what is known about a row apart from the evidence under its id. Times are Unix microseconds.
type Row struct {
	Created int64 // created_at; 0 if the row has none
	// Committed is when this version of the row was committed; 0 if not known. Only a [Fork] needs it.
	Committed int64
	Stamp     uint32 // the checksum of created_at that a receipt would have
	UUID      bool   // the id looks like one, so no sequence has issued it
	// Unrepeatable means that the id is a random UUID under a unique index, so no other event can have had it.
	Unrepeatable bool
	RandomID     bool // likewise, with or without such an index
	Shared       bool // another row has the id
	Parked       bool // a relay has skipped an event with the id
	// ParkedAsReused means that it did so because the stream had another event with the id.
	ParkedAsReused bool

	Unconfirmed bool // the slot may not have reached the row's transaction
	// BeforeBaseline means that created_at is before the time at which relay listed the pre-existing rows.
	BeforeBaseline bool
	// Forgotten means that the ledger has expired, or could not write, the entries of rows with this created_at.
	Forgotten bool
	Table     Table
	Age       Age
}

// Past is what is known about ledger, slot and stream, and holds for all rows.
type Past struct {
	// Hole is the highest sequence whose message is gone and that the ledger does not account for, 0 if there is none.
	// Any event may have been stored there, if the stream removes messages by itself.
	Hole uint64
	// Forgetful means that the stream may have removed messages by itself, or that it cannot be read.
	Forgetful bool
	// Unrecorded means that all holes are from before a leader wrote receipts.
	Unrecorded bool
	// Disturbed means that there is a sign of a restore or a promotion.
	Disturbed bool
	// FalseBaseline means that the slot has delivered an event before the baseline was taken, which therefore lists
	// lost events as pre-existing rows.
	FalseBaseline bool
	NeverServed   bool // no relay has ever served the tables
	SlotGone      bool // the slot will deliver nothing more
	Slot          SlotRule
	Fork          Fork
}

// Source is where a piece of evidence comes from, and so what it can say.
type Source uint8

// The sources.
const (
	Receipt  Source = iota // the ledger: the stream acked the event, or a comparison read it there
	Message                // the stream has a message with the id
	Backlog                // the slot has yet to deliver an event with the id
	Note                   // the ledger has a verdict of an earlier comparison, or of the operator
	Replaced               // a receipt that a later one for the same id and sequence stands for
)

// Content is the checksums of an event. The zero value means that they are not known.
type Content struct {
	Payload uint32
	Subject uint16
}

// Match is the result of comparing a row's content with that of an event.
type Match uint8

// The results.
const (
	Uncompared Match = iota
	Same
	Different
	Incomparable // the event's content is not known any more
)

// Evidence is one statement about an event id. It has no pointers, so that it can be sorted on disk.
type Evidence struct {
	Stream   int64  // tells streams of the same name apart
	Sequence uint64 // at which the event is or was stored
	Chunk    int64  // of the ledger, for a receipt or a note; a later one has a higher number
	// Committed is the event's commit time. A note that is Accepted, Presumed or Earlier has its row's created_at
	// instead.
	Committed int64
	Content   Content
	Stamp     uint32 // of the row for which a receipt was written; 0 if not known
	Source    Source
	Says      Kind // the fate of a receipt, or the verdict of a note

	Current  bool // Stream is the present stream
	Repair   bool // a repair stored the event
	Foreign  bool // the message is not from a relay or a repair of this slot
	Doubted  bool // the message may be of a transaction that was rolled back: see [Transaction.Doubtful]
	Late     bool // the event committed after the rows were read, so its own row may not be among them
	Repeated bool // a later receipt has the same sequence
	// Unproved means that the receipt is of a duplicate ack whose message was gone, and that the receipt of the first
	// ack may have expired.
	Unproved bool

	Match Match // set by the caller of Judge, where Judge asks for it
}

// Verdict is the result for one row.
type Verdict struct {
	Kind Kind
	Rule Rule
	By   int // the index of the evidence that decided, -1 if there is none
}
