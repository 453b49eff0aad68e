// Package pump (which applications need not import) runs one relay: it holds the slot, reads events, publishes them,
// and confirms what is stored. [github.com/relay/relay/pipeline] runs relay in a Go program.
//
// One goroutine owns the replication session, the watermark and the publisher. Work that can block for long, such as
// reading the tail or the catalogue, runs beside it in a task. A task owns nothing and returns a result.
//
// # States
//
// Each state has a file and a function of its name. Standby belongs to Pump. The other states belong to a leader, whose
// one loop goes through them. In each of these it reads from PostgreSQL and answers it.
//
//	Standby    --> Resuming    the slot is free, and this relay could publish
//	Standby    --> Standby     no relay can publish: it holds the slot for a moment, to confirm WAL without events
//	Resuming   --> Publishing  L and the tail are known
//	Resuming   --> Standby     events are pending for long without a broker: another relay may have a better network
//	Resuming   --> Standby     the stream came back shorter: PostgreSQL sends again what is not confirmed
//	Publishing --> Resuming    the first refusal, a timeout, a lost connection: the relay keeps the window
//
//	Resuming, Publishing --> Standby   the session is lost: PostgreSQL sends again what is not confirmed
//	Resuming, Publishing --> Standby   the relay became a synchronous standby: it waits for a correction of the setting
//	Resuming, Publishing --> Standby   it has drained to change the protocol (streaming.go), and takes the slot again
//	Resuming, Publishing --> Draining  somebody asked the relay to stop
//	Resuming, Publishing --> Draining  a poison event that the relay does not leave out, or a row that cannot be
//	                                   decoded: it stores the events before
//
//	Draining   --> Stopped     no event is pending, or the drain timeout has passed
//	any state  --> Stopped     the slot is lost or missing, the table or the publication is unfit
//
// # Confirming
//
// Keepalives advance the watermark even without a broker (I3), so an idle outbox retains no WAL. A confirm delay holds
// back the LSN, so it treats events and keepalives alike; a shutdown does not wait for it. With a delay nothing is
// confirmed between epochs, because an unreachable broker may be losing what it acked. Confirmations also wait for
// receipts (receipts.go), and for commits that a synchronous standby has yet to release (synchronous.go).
//
// # Inspections
//
// A standby polls the system catalog instead of trying the slot, which keeps failed replication attempts out of the
// server's log. It checks the broker every 30 s, and before it takes the slot.
//
// Leader and standby log in for each inspection, every 5 s. While the server has connections to spare, the inspection
// itself runs on a kept one, which has its plan (inspectconn.go). A refused login closes that connection, and like the
// ledger's it has an idle timeout. So only a relay that freezes during an audit, a prune or a single question blocks a
// smart shutdown for longer than 15 s. If max_connections is used up, the last inspection stands (fullserver.go).
//
// A silent walsender that holds the slot gets 10 minutes (silence.go). A stopping one gets ten requests within 5 s
// without progress, and then the session ends, so that PostgreSQL can stop.
//
// # Poison events
//
// To halt, the leader stores the preceding events, and reads the rest of the transaction to name all its poison events.
// The argument of --skip-event is the commit's LSN and time: a failover cannot reuse both, and no row can inject text
// into it.
//
// A parked event's id is written to the slot's record before the watermark passes it, so a crash leaves at worst an
// extra id. Nothing else would show why the row was never stored, once it is corrected or a limit is raised. If another
// event had the id, the record says that too, because the other message can leave the stream while consumers still know
// its id. The id is kept verbatim, with the empty string for NULL, and retention reads the list after the slot has
// confirmed its rows.
//
// A parked event that is inserted again has its old id and a new position. On a replay, the leader finds the second
// row's message and parks the first again.
//
// # What the events show of their producer
//
// The leader warns if serial ids begin again (ids.go), and if a transaction's inserts contradict their created_at
// (insertorder.go). Neither check allocates for an event, or changes what is delivered.
//
// # What is left when it dies, and who continues
//
//	Standby     nothing.
//	Resuming    the slot, at its confirmed LSN. PostgreSQL frees it within the session timeout, and the next leader
//	            reads from there.
//	Publishing  the slot, and in the stream a prefix of the events after the confirmed LSN. The next leader reads
//	            their ids in the tail and sends the rest.
//	Draining    the same as Publishing; after the last confirmation nothing.
//
// # Tests
//
// Most of its tests are in other packages (RELAY_TEST_RUN=long adds the slow ones):
//
//	go test ./test/delivery ./test/sim
package pump
