// Package balance reconciles the outbox with the stream: it reports what became of each event, traces one, sends those that
// are missing, and records those that the operator gives up.
//
// Every verdict rests on a message in the stream or an entry in relay's ledger. Without either, an event is missing if it
// provably was never stored, and else unknown. Memory does not depend on the size of table or stream.
package balance
