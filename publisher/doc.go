// Package publisher stores events in a JetStream stream: in order, many in flight, each at its own place.
// Package stream connects, inspects the stream and reads it.
//
// # Order and fence
//
// A message carries the last sequence that the stream must have for it, or in a shared stream the last sequence of relay's
// subjects. So a replaced leader that wakes up can store at most the events that come next (I7). A protocol (singles,
// batches or lockstep) decides how many messages are in flight, and what counts as their ack.
//
// The publisher works in epochs. An epoch starts when the stream's last sequence L is known, and ends at the first answer
// that differs from the predicted one:
//
//	           Resume.Run: settle, dial, ask the leader for L, read the ids up to L
//	no epoch ------------------------------------------------------------------> Apply: epoch(L)
//	    ^                                                                            |
//	    +------------------- first refusal, timeout, lost connection -----------------+
//	                (the window is kept; the tail tells which events are stored)
//
// # What is left when it dies
//
// The publisher itself leaves nothing. The stream holds a prefix of the messages that were sent. The ids in the
// stream's tail tell the next epoch, in this process or another, which events need not be sent again (I9).
package publisher
