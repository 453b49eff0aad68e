// Oracle tests verify, status, repair, prune and accept against an independent record, with random faults on real servers.
//
//	go run ./test/oracle --seconds 1800 --parallel 4
//	go run ./test/oracle --seed 17 --rounds 1 --verbose
//	go run ./test/oracle --only bigserial,work-queue --without forget-flags,promote
//	go run ./test/oracle --short-path --only random-uuid
//	go run ./test/oracle --short-path --migrations --seconds 600
//	go run ./test/oracle --rounds 40 --relay /path/to/relay --beside /path/to/older/relay
//
// A round has its own servers, and drives relay through the command line. Its seed determines its set-up (see package
// setups) and its steps, though not their timing. The truth is the writer's list of commits and a core subscription to
// which the stream republishes every message that it stores: unlike a consumer, it misses nothing when the stream's
// limits are tiny. A failed round prints its steps, relay's output, and the truth about each event.
//
// # Terms
//
// An event is delivered once the subscriber has had a message with its id, subject, header and payload. It ceases to be
// so if the broker returns to an older store while the stream still holds that message.
//
// The operator gives an event up by naming it in relay accept --only, or by running relay accept right after verify
// has listed it as unknown or earlier, or has said that events without rows may be lost.
//
// relay owes every event that committed after the slot was first created and was neither rolled back nor given up,
// whatever its columns say and whatever has happened to its row, the slot, the publication or relay's state.
//
// The system is healthy if it has had no damage since set-up or the last recovery. Damage is: a slot dropped, advanced or
// recreated; rows written outside the publication; a purge or a deleted message; an unstorable event; erased or stale
// state; a rollback of either server. Nothing else is: not a kill, a promotion that loses nothing, a dump, a table
// rewrite, an UPDATE or DELETE, any created_at, rows older than the slot, forgotten flags, a foreign writer, a consumed
// work queue, or limits that are reached or changed.
//
// # Checks
//
//   - no-loss: relay deletes no row of an undelivered event, and on a healthy system delivers every event unchanged.
//   - true-verdict: verify exits 0 only if every owed event is delivered, and calls none of the others settled.
//   - true-status: after an audit, status exits 0 only if every owed event is delivered, or it warns of parked or unknown ones.
//   - no-false-alarm: no delivered event is called missing, and no more messages are called rolled back than were.
//     On a healthy system relay keeps running, and verify and status exit 0.
//   - no-resend: a second repair sends nothing, and a repair resends only what the operator removed from the stream.
//   - recovers: correcting unstorable rows and pasting the commands that relay prints leads back to a running relay and
//     exit 0. Every round ends with such a recovery.
//
// With --beside, both binaries run verify, trace and the dry runs of repair and prune, after each damage and each verify.
// The leader is always the binary under test.
//
//   - same-answer: their exit codes, errors and JSON are the same. A difference counts if three pairs of runs show it.
//   - read-only: while no leader runs, these commands change neither relay's state, the slot, the table nor the stream.
//
// With --short-path, relay is built to treat every table as a large one, and each round loses the slot with backdated rows.
// On a system that was healthy the leader must send them unattended. A run in which no event was sent late fails.
//
// With --migrations, an ALTER TABLE without a lock_timeout arrives while the leader, repair or accept has locked the outbox,
// or while verify asks NATS. One in three rewrites the table, and mostly NATS is silent until it has ended. A seed has the
// same steps as without the flag. With a partitioned table and a ledger, a further step follows them, in which a partition
// is dropped after a repair has planned its events. A run fails if relay never gave way, or if
// that step ran and no event vanished.
//
//   - gives-way: the migration succeeds. An ALTER TABLE is no damage, so all other checks hold as without it, except
//     that without a ledger a rewrite hides the age of a row.
//   - accounted: the repair sends each event of the dropped partition, or else reports it as vanished, and a manual one then
//     exits 3. It reports no other event.
//
// # Excuses
//
// Where relay cannot know the truth, a check lets a single row pass by one of the excuses in excuses.go. The summary counts
// the uses of each.
//
// The exit code is 1 if a round fails, and 2 for wrong usage.
package main
