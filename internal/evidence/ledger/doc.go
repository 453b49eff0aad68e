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
// # Limits
//
// The history of a stream's limits comes from periodic observations (streamhistory.go), so it can misjudge why a
// message is gone:
//
//   - A purge counts as an expiry if the messages were within a minute of max_age, or within a tenth of it if that is
//     less. Their age counts from the commit, or from the start of the repair that sent them.
//   - A purge of a stream that may have reached max_bytes leaves its events expired or unknown.
//   - An expiry counts as a loss if the max_age of a replicated stream was raised when only some replicas had expired
//     the messages, and leadership has then passed to such a replica.
//   - An expiry also counts as a loss if it lies between two ranges of lost sequences that were merged, because the
//     stream has had more than 256 (loss.go).
//   - The events of a deleted stream are unknown if it removed messages from anywhere, as a work queue does, or if it
//     had stored them after the last observation and its limits could have removed them by now. If a limit was also
//     lowered after that observation, a repair can send a duplicate.
//
// A receipt is filed under its row's created_at. If the application changes that column, and the rows near the old time
// are deleted before the audit notices, the receipt expires with theirs. A row from before the slot becomes unknown by
// such a change, unless its id is random, because it could be a lost event with that id.
//
// # Tests
//
// Beside its own tests, these run it on real servers (RELAY_TEST_RUN=long adds the slow ones):
//
//	go test ./test/evidence
package ledger
