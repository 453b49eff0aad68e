package verdict

// KeptRows is the evidence about whether the outbox keeps its rows. Only then can the table stand in for a slot: a row
// that is deleted while there is none leaves no trace, so a comparison finds nothing missing.
type KeptRows struct {
	// Named means that a receipt or a message names the last delivered event. LastKept means that its row is still
	// there.
	Named, LastKept bool
	// LastPruned means that relay's own retention has deleted that row.
	LastPruned bool

	// Resumed means that a new slot has delivered since the time without one, so the last delivered event is younger
	// than that.
	Resumed bool
	// OlderKept means that the row of an event that was delivered before that time is still there.
	OlderKept bool
	// Prunes means that relay's own retention deletes from this outbox.
	Prunes bool

	// Deletions means that PostgreSQL has counted deleted rows, or that a table has pages but no rows.
	Deletions bool
	// Fewer means that the stream has removed more messages than the tables have rows.
	Fewer bool
}

// MayBeLost reports whether rows of a time without a slot may be gone. It is false if the evidence shows that they
// stayed. relay deletes only rows that it has verified, so its own deletions are no doubt.
func (r KeptRows) MayBeLost() bool {
	// The application deletes its rows at once, or a job deletes them by age. Every undelivered row is younger than the
	// last delivered one, so if that is still there, neither has come that far. Any other old row would not prove this.
	lastStayed := r.LastKept || r.LastPruned
	lastDeleted := r.Named && !lastStayed

	// Nothing was delivered yet, or nothing names it. Then no row can show how far a deletion has come, and only the
	// absence of any deletion counts.
	noLastRow := !r.Named && !r.LastPruned
	deletedWithoutLastRow := noLastRow && (r.Deletions || r.Fewer)

	// A new slot has delivered since, so the last delivered row is younger than the time in question, and says nothing
	// about how far a job has come. Only a row from before that time does.
	othersDelete := r.Deletions && !r.Prunes
	olderDeleted := r.Resumed && !r.OlderKept && othersDelete

	return lastDeleted || deletedWithoutLastRow || olderDeleted
}
