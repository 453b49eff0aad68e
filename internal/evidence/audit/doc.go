// Package audit lets the leader compare the outbox with the stream continuously. It deletes no row, and sends events
// only under a duty (I12).
//
// One goroutine owns all state. It takes a turn every few seconds, on new connections. A scan of a large table and the
// last step of a sweep in slices run beside it in the background, and a later turn collects their result.
//
// # A turn
//
//	check    gathers the facts that cost no read of a table, and records what the stream has lost (check.go)
//	follow   counts signs of trouble, drops what they outdate, and stores the position before any pass (follow.go)
//	compare  finishes a background sweep, passes over the new rows (recent.go), and begins a sweep that is due (schedule.go)
//	slices   continues a sweep in slices, as far as its rate allows (slices.go)
//	expire   deletes the segments of the ledger that no row needs (I11, expiry.go)
//
// The audit judges only the server and timeline on which its own relay's session holds the slot. The check and the end
// of every comparison verify that, and a turn ends with the session (session.go).
//
// # States of the sweep
//
// A pass over the new rows finds them by created_at, which proves nothing. So a sweep compares all rows (sweep.go).
//
//	Idle     --> Due       a sign of trouble, a hole in the ledger, a day since the last sweep, or an hour while there are faults
//	Due      --> Inline    the table is small: the turn sweeps it at once, and after every change, as its only pass
//	Due      --> Slices    an index finds rows by created_at, and nothing needs all rows at once
//	Due      --> Scan      otherwise: the background reads the table at the sweep's rate
//	Due      --> Snapshot  the ledger has yet to begin, or is known to have holes: one read at full speed
//	Slices   --> Scan      too many slices have had to read the whole ledger
//	Slices   --> Accounts  the last slice is done: the background searches the ledger for holes
//
//	Inline, Scan, Accounts           --> Snapshot  it has found a hole that may hide one of this slot's events
//	Inline, Scan, Accounts, Snapshot --> Idle      no row is pending: the sweep has passed, with or without faults
//	Inline, Scan, Accounts, Snapshot --> Due       a row is pending, or the sweep has failed (Accounts is then repeated)
//	Snapshot                         --> Due       it has given way to a migration (I15), which is reported only if it keeps happening (starved.go)
//	Slices, Scan, Accounts, Snapshot --> Due       a new duty, or another timeline, slot or stream: what it has seen is outdated
//	Slices                           --> Due       something needs all rows at once, or a repair has outdated its counts
//
// A sweep is clean if it has passed without a missing or unknown event.
//
// # Stored state
//
// All four values are in relay_state, so a promoted standby has those of its own history, and none counts after a
// logical restore. Each write is a transaction of its own.
//
//	position   Which rows to check next, the count of signs, and the progress of a sweep in slices (position.go).
//	set by     each turn. [Owe] adds a sign and drops the progress.
//	withdrawn  never. Another timeline, slot or stream keeps only its oldest time, and is a sign.
//	a crash    leaves an older one: the next leader repeats a pass or some slices, and starts a scan again.
//
//	horizon    The transactions and tables that a clean sweep has seen. A repair's long path compares only the rows beyond it.
//	set by     each clean sweep (saveHorizon).
//	withdrawn  by any result with a fault, before that is stored (report).
//	a crash    leaves an older one or none, so a repair compares more rows.
//
//	point      The time and sequence from which a repair's short path compares (I14). It is a part of the horizon (point.go).
//	set by     a clean sweep without a sign since it began (saveHorizon). Each pass over the new rows moves it on (movePoint).
//	withdrawn  with the horizon, and when the stream, the ledger or the tables no longer match it (withdrawPoint).
//	           A promotion or a repair leaves it, so a second failover takes the short path too.
//	a crash    leaves an older one, which widens the lookback, or one that was about to be withdrawn: a repair checks it
//	           again.
//
//	duty       A repair has compared only its lookback, so the passes send the rows that were never stored
//	           (I13, duty.go, pass.go).
//	set by     that repair, before delivery resumes ([Owe]).
//	withdrawn  when a sweep that began under it has passed (acceptSweep), or by a later repair that refuses.
//	a crash    leaves it to the next leader. Sending compares again under the repair's lock, so no row is sent twice.
//
// The latest result is stored too, for status. The rest is in memory, and is dropped when the relay stands by (term in
// turn.go).
//
// # Limits
//
// A horizon counts only for 2^30 transactions from its sweep's start. So if a sweep takes a day, and the server has
// over 6 000 write transactions a second, an automatic repair may compare all rows.
//
// If a large table's created_at has no time zone, a pass over the new rows advances the verified time only if the
// newest receipt shows that the column holds UTC, and all tables of the slot have such a column (zone.go).
//
// The cost of expiry grows with the ledger's own deleted rows, until vacuum removes those. Deleted rows of the outbox
// add to it only in a table with partitions by created_at, from which retention usually drops whole partitions instead.
// A large table is not swept while TMPDIR is not writable.
//
// After a failover whose slot has survived, a relay that parks poison events lets the audit compare the rows before an
// operator can renumber them. If new rows have taken all rolled-back ids, the audit then sees reused ids, and no
// rollback.
//
// # Tests
//
// Beside its own tests, these run it (RELAY_TEST_RUN=long adds the slow ones):
//
//	go test ./test/evidence
package audit
