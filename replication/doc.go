// Package replication (which applications need not import) is one session with PostgreSQL: a replication connection
// from START_REPLICATION to its end. [github.com/relay/relay/pipeline] runs relay in a Go program.
//
// A session turns the bytes of the stream into Begin, Event, Commit and Keepalive, and sends the confirmed LSN back.
// One goroutine owns the session and its connection. Other goroutines may only call Wake, which ends a read early.
//
// With Config.Streaming the server sends a large transaction in blocks while it is in progress. The session holds its
// rows, and replays them at the commit as if they had come with protocol 1.
//
// What is left when the process dies in a session: the slot, with the last confirmed LSN that reached the server. If
// PostgreSQL dies as well, it is the last one that a checkpoint made durable. The next session gets everything after
// that LSN again.
//
// PostgreSQL must be able to stop at any time, and a stopping walsender waits until its client has confirmed
// everything. So a session ends with ErrServerStopping when the server keeps asking for a confirmation that cannot be
// given.
//
// # Status updates
//
// The session confirms the end of a commit record, because its start would replay the transaction. While the LSN moves,
// status updates go out every 100 ms, or every second if events are pending; otherwise on request, or at a third of the
// session timeout.
//
// # Streamed transactions
//
// The session holds Relation and Insert messages, and decodes them only at the replay (streaming.go). Afterwards the
// relation that the server sent last applies, whichever transaction carried it.
//
// From Stream Commit to the end of the replay the session reads nothing, since a keepalive would move the watermark
// past the commit. Before that, keepalives count: a new session gets an open transaction again from its beginning.
//
// The absence of a Stream Abort proves nothing, because PostgreSQL sends none for a subtransaction that it has read
// back from disk in pieces. So the caller must check each subtransaction that still has messages, on the walsender's
// own server.
package replication
