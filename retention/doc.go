// Package retention (which applications need not import) deletes old rows from the outbox table, on evidence that their
// events were stored. [github.com/relay/relay/pipeline] prunes, and returns a [Result].
//
// A pass compares the rows that are old by created_at with relay's ledger and the stream, as relay verify does. It
// deletes those whose events are stored, have expired after being stored, or were abandoned by the operator. All others
// stay, and are counted. Where no leader has written receipts, the slot stands in for them as long as system, timeline,
// publication and stream are unchanged: see [Result.Rule].
//
// With indexes on created_at and the id, a pass goes through the old rows in slices, oldest first. It compares each
// with the evidence from its time, and deletes before it reads the next. It stores no position: what is left is what
// has to be done. A row that this evidence does not settle needs the whole ledger, unless a [Memo] has the answer.
//
// Rows are deleted in small transactions, and only in the version that was compared. A partition by created_at is
// detached concurrently and dropped once all its rows may go.
//
// A pass that dies leaves old rows, or a partition that is half or wholly detached. The next pass compares them again.
//
// # Corners
//
// Once in a pass, retention lists the ledger's segments, and passes the index entries of the deleted rows that wait for
// vacuum, because a kept or backdated row can lie among them.
//
// An old row stays while a row with its id is undelivered. If that other row is pending and too young to be deleted,
// the pass does not wait for it, and reports neither row as kept.
//
// # Tests
//
// Beside its own tests, these run it (RELAY_TEST_RUN=long adds the slow ones):
//
//	go test ./test/retention ./test/evidence ./internal/workflow
package retention
