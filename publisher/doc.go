// Package publisher (which applications need not import) stores events in a JetStream stream: in order, many in flight,
// each at its own place. Package stream connects, inspects the stream and reads it.
// [github.com/relay/relay/pipeline] runs relay in a Go program.
//
// # Order and fence
//
// A message carries the last sequence that the stream must have for it, or in a shared stream the last sequence of
// relay's subjects. So a replaced leader that wakes up can store at most the events that come next (I7). A protocol
// (singles, batches or lockstep) decides how many messages are in flight, and what counts as their ack.
//
// The publisher works in epochs. An epoch starts when the stream's last sequence L is known, and ends at the first
// answer that differs from the predicted one:
//
//	           Resume.Run: settle, dial, ask the leader for L, read the ids up to L
//	no epoch ------------------------------------------------------------------> Apply: epoch(L)
//	    ^                                                                            |
//	    +------------------- first refusal, timeout, lost connection -----------------+
//	                (the window is kept; the tail tells which events are stored)
//
// An epoch sends one message, and then twice as many at each turn, so a wrong L costs one refusal. After its end the
// publisher waits up to 2 s for outstanding responses. These rules keep a response from being misread:
//   - Each epoch has its own inbox, so a late response cannot reach the next one.
//   - An ack counts only with the stream's name and domain: a stream of the same name behind a leaf node can ack, too.
//   - A refusal or a duplicate ack names no event, so it is attributed only to an event that was alone in flight.
//
// # Distance
//
// Two batches in flight could change places. So if no round trip of the epoch was under 5 ms, a batch stays open and
// takes events as they come. Its progress is proved by reading the stream's last message, eight times per round trip:
// the server's flow reports name no stream or sequence, and count skipped duplicates. Read-backs share these round
// trips, since a second one would halve the window's throughput. After a quarter of a second without progress the batch
// ends, and its ack decides.
//
// # Duplicates inside a batch
//
// The ack of a fast-ingest batch can hide a skipped duplicate, so some of its messages are read back (readback.go).
// Unless a batch is open, an event that is newer than the last batch goes alone, because a batch of one does report a
// duplicate. An event that is too large to read across a leaf node ends its batch for the same reason.
//
// If a deferred read-back finds another message (doubts.go), PostgreSQL sends the event again. The same process then
// compares it with that message; another one does so only within the duplicate window.
//
// # The tail
//
// An event is absent only after a comparison with the whole tail. The publisher holds up to half a million ids, each
// until PostgreSQL has passed its position, and reads a longer tail in pieces. While a piece is unread, the next epoch
// starts reading there, whatever ended the last one. An event that is found after an earlier one was absent is reported
// as out of order.
//
// # What is left when it dies
//
// The publisher itself leaves nothing. The stream holds a prefix of the messages that were sent. The ids in the
// stream's tail tell the next epoch, in this process or another, which events need not be sent again (I9).
package publisher
