// Package inbox is the consuming side of the outbox pattern: an event takes effect once in a database, however often it
// is delivered. The package is made for other programs to import: what a release has exported stays
// (docs/upgrading.md).
//
// [Serve] is a whole consumer:
//
//	ship := func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
//		_, err := tx.Exec(ctx, "INSERT INTO shipments (details) VALUES ($1)", m.Data)
//		return err
//	}
//	err := inbox.Serve(ctx, inbox.Service{
//		Name: "shipping", DatabaseURL: databaseURL, NATSURL: natsURL,
//		Handlers: inbox.Handlers{"outbox.order.placed": ship},
//	})
//
// [Run] is that consumer on connections of your own. [Once] is their core, for a loop of your own: it writes the
// event's id into processed_events, in the transaction of the event's effect. A second delivery finds the id there and
// does nothing.
//
// # Order
//
// A stream of relay holds all events in the order of their commits. [Run] keeps that order inside an aggregate
// (Relay-Aggregate-Id) and handles different aggregates at the same time. An event that fails blocks its own aggregate
// until it succeeds or is dead. Other aggregates are not blocked, as long as fewer events than the consumer's
// MaxAckPending wait behind it. Events without an aggregate have no order.
//
// With Config.Hold an event that fails moves to inbox_held, and the later events of its aggregate wait there, even
// behind a dead letter.
//
// Run as many processes as you like: JetStream pins the consumer to one of them ([ConsumerConfig]), and the others
// stand by. If they are to work at the same time, give them [CreatePartitions]. Pinning needs NATS 2.11; on 2.10 Run
// takes a consumer with a MaxAckPending of 1.
//
// A process that stalls, or loses its connection, for longer than its pin lasts is replaced, and nobody tells it. So it
// asks JetStream before it extends the ack deadline of an event. A replaced process gives its events back, and the next
// process handles them before anything that follows them. If its transactions are still open after Config.EvictAfter,
// the next process ends them.
//
// # What is left when a consumer dies
//
//	before the commit                     nothing: the event is delivered again when its ack deadline has passed
//	after the commit, before the ack      the row in processed_events: the next delivery is only acked
//	with events that wait for a retry     nothing: they are delivered again, in the order of the stream
//	while it sets an event aside          either the row in inbox_dead, or the event once more
//
// When JetStream delivers an event again, it does not hold back the events that follow. So a runner first waits until
// all events that were delivered and not acked have arrived, or none has come for twice the consumer's ack wait. It
// does so at its start, and whenever a delivery did not reach it. After a wait in vain it warns, and the order can
// break.
//
// # What counts as a failure
//
// These count: an error or a panic of the handler, and a failed commit or a lost connection while the database accepts
// other connections, for example after a handler's own deadline. An event is dead after 20 failures, which take
// ten minutes, or at once if the handler's error wraps [ErrPermanent]. While the database is unreachable or read-only
// the runner waits, and nothing counts. A message without a Nats-Msg-Id is dead at once: nothing tells its second
// delivery from its first. [Handlers] has the rules for an event without a handler.
//
// A commit can succeed and still report an error. The next attempt then finds a duplicate.
//
// A handler must leave its transaction open. If it rolls back, that is a failure, even if it returns nil. If it commits
// and then fails, the event is dead at once, because its id is recorded and no further attempt would call the handler.
//
// An event whose handler ends the process is dead after five processes. From its third delivery on it is noted in
// inbox_dead before it is handled. Events that were in work when a process ended are then handled alone, while all
// others wait for at most Config.MaxPause. A clean stop leaves no such note, unless the database is unreachable.
//
// # Reading from a replica
//
// An event can arrive before a replica of the database shows what the event is about. [WaitFor] waits for that.
//
// # Retention
//
// processed_events grows by a row for each event, and inbox_sequences by a row for each aggregate with numbered events.
// [Prune] deletes the rows whose events cannot be delivered again. A repair's copy of an event restarts the age of its
// row. Rows of inbox_dead stay until somebody calls [Retry] or [Discard]. On a terminal, relay inbox dead lists them,
// relay inbox retry has the running service handle them, and relay inbox discard discards them.
package inbox
