// Package schedule decides which parts of a stream the watcher compares with a service's records, and remembers what
// the comparisons have found. It has no I/O and no clock.
//
// A comparison of the whole stream takes too long to repeat. So the stream is divided into blocks of sequences, and a
// block is compared only if its result can have changed. It is *due*, and compared in the next round, in these cases:
//
//   - It has new messages, or messages that were acked since its last comparison.
//   - It is a *witness*: it has the service's last acks, or its newest record. A database that goes back loses its
//     latest commits, so the loss shows there, however rare the service's events are, and however far it is behind.
//   - It has faults, and it is its turn among such blocks. If one of them is cured, all of them are due.
//   - It has held events or dead letters, which get their effects without another ack, and it is its turn among those.
//
// A *sweep* compares all blocks, the newest first, over many rounds. A block that waits for it is *stale*. A sweep
// begins at the start, at a service's first fault, and whenever the [View] has another basis. The witnesses alone would
// not do after a failover: a record has the time at which its transaction began, which is only nearly the order of
// commits.
package schedule
