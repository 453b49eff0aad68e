package mark

// Rows is the evidence about whether the outbox keeps its rows. Only then can the table stand in for a slot: a row that is
// deleted while there is none leaves no trace, so a comparison finds nothing missing.
type Rows struct {
	// Named means that a receipt or a message names the last delivered event. LastKept means that its row is still there.
	Named, LastKept bool
	// LastPruned means that relay's own retention has deleted that row.
	LastPruned bool

	// Resumed means that a new slot has delivered since the time without one, so the last delivered event is younger than that.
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

// The rules by which rows may have been deleted undelivered.
const (
	LastRowDeleted   Rule = "last row deleted"
	NoWitness        Rule = "no witness"
	OlderRowsDeleted Rule = "older rows deleted"
)

// RowsLost returns why rows of a time without a slot may be gone. It is zero if the evidence shows that they stayed.
func RowsLost(r Rows) Cause {
	// relay deletes only rows that it has verified, so its own deletions are no doubt.
	lastStayed := r.LastKept || r.LastPruned
	unwitnessed := !r.Named && !r.LastPruned
	othersDelete := r.Deletions && !r.Prunes
	return first([]rule{
		// Every undelivered row is younger than the last delivered one. If that is still there, the application does not delete
		// at once, and no job that deletes by age has come that far. Any other old row would prove neither.
		{LastRowDeleted, r.Named && !lastStayed, "the row of the last delivered event was deleted"},
		// Nothing was delivered yet, or nothing names it. Then only the absence of any deletion counts.
		{NoWitness, unwitnessed && (r.Deletions || r.Fewer), "rows were deleted, and nothing shows that they were delivered"},
		// A younger row says nothing about how far a job has come.
		{OlderRowsDeleted, r.Resumed && !r.OlderKept && othersDelete, "the rows from before the gap were deleted"},
	})
}
