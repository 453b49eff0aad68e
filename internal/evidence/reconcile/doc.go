// Package reconcile compares rows with the evidence of their delivery. verify, trace, repair, accept, retention and the
// leader's audit all use this one comparison, which is three values in sequence:
//
//	[Selection]  which rows and messages to read; each kind of caller has a constructor (selection.go)
//	[Evidence]   what was read (evidence.go)
//	[Verdict]    what became of a row's event; [Comparison.Each] has package verdict decide that for each row (verdicts.go)
//
// [Run] collects the evidence in these steps:
//
//	rows      read the ids of the selected rows, then the end of the WAL (package rowset)
//	catch up  wait until the slot has confirmed that LSN, or read the pending events from an idle slot (catchup.go)
//	ledger    read the receipts, which a leader writes before it confirms (readledger.go)
//	stream    read the messages (readstream.go)
//
// The order is why a late event is never called missing: a row is visible only after its commit record is written, the
// slot confirms only what is stored, and the evidence is read last.
//
// A selection from one snapshot keeps that through all steps, except for [Briefly].
//
// The package only collects facts; the rules are in packages verdict and history. Rows and evidence are sorted
// externally and merged by event id, so memory does not grow with the table or the stream.
//
// # Tests
//
// Most of its tests are in other packages (RELAY_TEST_RUN=long adds the slow ones):
//
//	go test ./test/evidence ./test/retention ./balance
package reconcile
