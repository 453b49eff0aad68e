// Package reconcile collects the evidence about rows, and has package verdict judge them. verify, trace, repair, accept,
// retention and the leader's audit all use this one comparison, and differ only in the rows that they select.
//
// A comparison takes these steps:
//
//	rows      read the ids of the selected rows, then the end of the WAL
//	catch up  wait until the slot has confirmed that LSN, or read the pending events from an idle slot
//	ledger    read the receipts, which a leader writes before it confirms
//	stream    read the messages
//	judge     merge the three by event id, and apply the rules
//
// The order is why a late event is never called missing: a row is visible only after its commit record is written, the slot
// confirms only what is stored, and the evidence is read last.
//
// Rows and evidence are sorted externally, so memory does not grow with the table or the stream.
package reconcile
