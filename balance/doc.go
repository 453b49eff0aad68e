// Package balance reconciles the outbox with the stream: it reports what became of each event, traces one, sends those that
// are missing, and records those that the operator gives up.
//
// Every verdict rests on a message in the stream or an entry in relay's ledger. Without either, an event is missing if it
// provably was never stored, and else unknown. Memory does not depend on the size of table or stream.
//
// JetStream has no index of ids, so a trace starts with a binary search over the commit times of the messages (seek.go).
package balance
