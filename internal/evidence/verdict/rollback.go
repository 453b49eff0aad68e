package verdict

// Transaction is what is known about the transaction of a message that this slot has sent.
type Transaction struct {
	Recorded  bool // the database knows of it: it has a receipt for the event's id, or the slot is about to replay it
	HasRow    bool // a row has the event's id
	Accounted bool // an earlier comparison has seen the message, or relay has deleted the receipts up to its sequence
	// Expected means that a leader was writing receipts when the message was stored.
	Expected bool
	// BeforeFork means that it committed before this server left the timeline on which the slot began.
	BeforeFork bool
	SinceSlot  bool // its commit LSN is not before the start of the slot that relay created last
	// Forked means that it committed on a timeline after this server's history had left that timeline.
	Forked bool
	// Overwritten means that this server has since reused its place in the WAL, or has not reached it yet.
	Overwritten bool
	// BeforeStart means that it committed before this server last started.
	BeforeStart bool
	// AmongRows means that the last message from before that fork still has its row, so retention has not reached this
	// one.
	AmongRows bool
	Undated   bool // the row has no created_at
	Zoneless  bool // its created_at may be the local time of any zone
	RandomID  bool // the row's id is a random UUID, which no restore lets an application issue again
	Disturbed bool // see [Past]
}

// Outcome is what became of a message's transaction.
type Outcome uint8

// The outcomes.
const (
	Committed   Outcome = iota // this database has it; its row may have been deleted since
	Unexplained                // nothing in this database tells of it: it was pruned, or committed on another server
	RolledBack                 // a failover or a restore has undone it
)

// Outcome tells whether this database has the transaction of a message, or a failover or a restore has rolled it back.
// A rollback takes the row, the receipt and the ledger's account of the sequence with it, so each of them is a sign of
// a commit.
func (t Transaction) Outcome() Outcome {
	receiptIsGone := t.Expected && !t.Accounted
	ofAnotherHistory := t.Forked || t.BeforeStart
	switch {
	case t.Recorded, t.HasRow, t.survived():
		return Committed
	// Three things show a rollback: this server's WAL does not have the commit; it lies beyond a fork, and retention
	// cannot have deleted its row; or it can be of another history, and the receipt that it should have is gone.
	case t.Overwritten, t.Forked && t.AmongRows, receiptIsGone && ofAnotherHistory:
		return RolledBack
	case t.Accounted:
		return Committed
	}
	return Unexplained
}

// Doubtful reports whether a row with the event's id may be a later one, which has taken the id of a rolled-back event.
// The ownership rules ask that about a message without a receipt, so Expected means here that its receipt is missing.
func (t Transaction) Doubtful() bool {
	// Where no receipt is expected, a row's time shows that it is the later one. Without a time, any restart may have
	// been a restore.
	timeless := t.Undated || t.Zoneless && !t.RandomID
	mayBeRestored := timeless && t.Disturbed && t.BeforeStart
	if t.survived() {
		// The commit LSN is before the promotion, so the transaction seems to have been kept. But a backup may have
		// been restored first, and that server may have written past the LSN before it was promoted. The missing
		// receipt is then the only sign of the rollback, and it matters unless the id is random. A standby that was
		// running at the commit was not restored since.
		return t.Expected && !t.RandomID && t.BeforeStart
	}
	ofLostWAL := t.Forked || t.Overwritten // its commit is not in this server's history
	return t.Expected || ofLostWAL || mayBeRestored
}

// survived reports whether a promotion has kept the transaction, although it may have lost the receipt.
func (t Transaction) survived() bool {
	// After two promotions, an LSN between the two forks can be of the first primary or of the second. The repair that
	// created the slot has accounted for the first one's messages, so a later message that lacks its receipt is the
	// second one's.
	sinceRepair := t.SinceSlot && t.Expected && !t.Accounted
	onOwnTimeline := !t.Forked || sinceRepair
	return t.BeforeFork && onOwnTimeline && !t.Overwritten
}
