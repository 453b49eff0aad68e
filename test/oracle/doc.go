// Oracle tests verify, repair, prune and accept against an independent record, with random faults on real servers.
//
//	go run ./test/oracle --seconds 1800
//	go run ./test/oracle --seed 17 --rounds 1 --verbose
//	go run ./test/oracle --relay /path/to/relay --without forget-flags,promote
//
// A round has its own database and stream, and drives relay through the command line. Its seed determines its set-up
// and its steps, though not their timing. The truth is the writer's list of commits and a core subscription to which the
// stream republishes every message that it stores: unlike a consumer, it misses nothing when the stream's limits are tiny.
//
// # Terms
//
// An event is delivered once the subscriber has had it with the configured subject and header.
//
// The operator gives an event up by naming it in relay accept --only, or by running relay accept right after verify
// has listed it as unknown or earlier.
//
// relay owes every event that committed after the slot was first created and was not given up, whatever its columns say
// and whatever has happened to the slot, the publication or relay's state.
//
// The system is healthy if it has had no damage since set-up or the last recovery. Damage is: a slot dropped, advanced or
// recreated; rows written outside the publication; a purge or a deleted message; an unstorable event; erased or stale
// state. Nothing else is: not a kill, a promotion, a table rewrite, an UPDATE, any created_at, rows older than the slot,
// forgotten flags, a consumed work queue, or limits that are reached or changed.
//
// # Checks
//
//   - no-loss: every committed event is in the table, delivered or given up.
//   - true-verdict: verify exits 0 only if every owed event is delivered. On a healthy system relay keeps running, and
//     verify exits 0 once it has caught up. After damage, correcting unstorable rows and pasting the commands that relay
//     prints leads back to a running relay and exit 0; every round ends with such a recovery.
//   - no-resend: a second repair sends nothing, and a repair resends only what the operator removed from the stream.
//
// The exit code is 1 if a round fails, and 2 for wrong usage.
package main
