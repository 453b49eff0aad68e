// Package ledger records which events a stream has stored, so that the evidence outlives the message.
//
// The ledger is a list of chunks in relay_state.ledger. A chunk holds entries, keyed by event id, and accounts for a
// range of stream sequences: if a row's event was stored at one of them, the ledger has an entry for the row (I11).
// Because the range is stored with the entries, a lost chunk leaves its sequences unaccounted for, and the result is
// "unknown".
//
// Chunks are only appended. The leader groups them into segments, which tell a reader where to look (segment.go), and
// deletes a segment once no row can need it. A placeholder then accounts for its sequences (expire.go). The header says
// how to read all this (header.go).
//
// Segments are rows of the same table with negative ids, so they need no DDL, which a role with least privileges could
// not run.
//
// # Tests
//
// Beside its own tests, these run it on real servers (RELAY_TEST_RUN=long adds the slow ones):
//
//	go test ./test/evidence
package ledger
