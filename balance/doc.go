// Package balance (which applications need not import) reconciles the outbox with the stream. It reports what became of
// each event, traces one, sends those that are missing, and records those that the operator abandons.
// [github.com/relay/relay/pipeline] verifies and repairs, and returns a [Report].
//
// Every verdict rests on a message in the stream or an entry in relay's ledger. Without either, an event is missing if
// it provably was never stored, and else unknown. Memory does not depend on the size of table or stream.
//
// JetStream has no index of ids, so a trace starts with a binary search over the commit times of the messages
// (seek.go).
//
// # What a repair holds
//
// A repair is a nest of callbacks. In the drawings, each function calls those that are indented below it, one after
// the other. It holds what stands on its right until it returns, also after an error. The levels share one connection
// to PostgreSQL, conn, which is never inside the snapshot.
//
// The manual repair (repair.go):
//
//	Repair.Run
//	  exclusively             conn, and the advisory lock on it; behind a pooler, the lock has its own connection
//	    manual.attempt        nothing more; persist repeats it after a migration
//	      compare             a NATS connection, and a snapshot
//	        planAndSend       the chosen events; the operator is asked here, while the snapshot lasts
//	          send            a publisher and a recorder; only if the slot lives
//	      replaceSlot         see below; only if the slot is gone, and with the policy noteManual
//	    manual.compareAgain   nothing more; only if a plan was carried out; persist repeats it, too
//	      compare             a NATS connection, and a new snapshot
//	        storeResult       releases that snapshot early, because it must inspect the slot on conn
//
// The automatic repair (heal*.go), and the part that it leaves to the leader (late.go):
//
//	Heal.Run
//	  leased                  the advisory lock on its own connection, with a heartbeat; conn beside it
//	    healer.attempt        nothing more; persist repeats it after a migration
//	      skipsEvents         nothing more; only if the inspection does not show that the slot must be replaced
//	        compare           a NATS connection, and a snapshot
//	      healer.replace      nothing more; only if the slot must be replaced
//	        replaceSlot       see below, with the policy healer.admit
//
//	Heal.SendLate
//	  leased                  as above
//	    compare               a NATS connection, and a snapshot; persist repeats it after a migration
//	      sendNeverStored     the chosen events
//	        send              a publisher and a recorder
//
// Repair.Run and Heal.Run replace a slot in the same way (replace.go):
//
//	replaceSlot
//	  slot.Replace            a further connection, and a replication connection with the temporary slot
//	    compare               a NATS connection, and the snapshot that the temporary slot has exported
//	      the policy          nothing more; it writes the journal, and the automatic one may refuse
//	      fill                the chosen events
//	        send              a publisher and a recorder
//	    then                  slot.Replace writes the slot's record, and copies the temporary slot
//
// A snapshot has its own connection, on which it locks the tables. The lock guard, on another, closes that connection
// for a migration. While the snapshot lasts, a query on conn that locks the tables could wait behind that migration.
// The publisher has its own connection to NATS, and the recorder, which writes the receipts, its own to PostgreSQL. A
// comparison may also read the pending events from an idle slot, on a replication connection that it closes before
// its callback.
//
// [Compare] ends its snapshot once it has read the tables, and only after rowset.ErrChanged keeps a second one. The
// second lacks the rows that are gone by then, so the command verify first names the events that seemed to be missing.
//
// # Attempts
//
// A comparison gives way to a migration by losing its snapshot (I15). Each command then makes another attempt on the
// same connection (attempts.go). An attempt finds what an earlier one has sent as it would after a crash: by the
// receipts and the journal. Only the counts, the operator's answer (consent.go) and the ids of the unsent events pass
// from one to the next in memory. Each comparison of a repair first looks for those events, and reports the ones whose
// rows have vanished (planned.go).
//
// # The automatic repair
//
// The repair's advisory lock elects the relay that runs [Heal]. A heartbeat under idle_session_timeout makes that lock
// a lease, and its next holder terminates a leftover temporary slot.
//
// An unused slot that is further than the slot's record allows was recreated (slot/record_rules.go). Any other unused
// slot that has moved may be a standby's copy, and only a comparison tells. That reads a temporary copy, which leaves
// the statistics alone. In case there is no room for one, the intent is stored first.
//
// The audit narrows which rows are compared:
//
//   - Each clean sweep stores a horizon: the xmin at its start, its tables, and the stream's last sequence. The
//     horizon only selects rows, so an updated row is compared again. If the ledger no longer supports the horizon, all
//     rows are.
//   - A clean sweep also establishes a point, which each pass moves on and a fault withdraws. The short path compares
//     only the rows from there on, and first stores a duty under which the next sweep sends the others
//     (heal_shortpath.go, late.go).
//
// The order of the steps makes a crash harmless:
//
//   - Rows in doubt are sent before the comparison is recorded, since the record lists them as unknown for good. After an
//     interruption, the next repair finds the same holes.
//   - The slot's record gets the new slot's consistent point before the old slot is dropped, so a crash in between leaves a
//     slot that is known to be stale.
//
// # Limits of a repair
//
// A repair orders a transaction's rows by cmin, and where WAL replay may have erased that, by their columns and their
// positions in the table (replayed.go). Rows that no column orders can swap places if they lie on several pages.
// Without a real replay, that needs a first write that inserts several events. Three rare cases can also swap rows
// without the plan noticing:
//
//   - An UPDATE or DELETE of a row was rolled back, which overwrites cmin. This can happen without a replay, too.
//   - The transaction was prepared before a crash or a failover, and committed after it.
//   - Vacuum has freed a position on a page between two inserts into that page, and no column orders the two rows. If a
//     column does, they keep their order, but the plan does not call it exact.
//
// A planned event's row can vanish unreported after the last comparison of a repair that fails or is stopped. It can
// also do so if a further attempt takes the short path, which leaves the older rows to the sweep, because the sweep
// knows no plan.
//
// Without a commit time and without a created_at in a known time zone, a repair cannot tell a new row from an updated
// one. It then counts the rows that look new among the possible duplicates.
//
// Under row-level security a repair recreates the slot, but compares the table only if its role is exempt.
//
// A repair notices a polling job whose messages lack the rows' ids only if --where selects the unsent rows, and another
// pending row matches one of the last 100 messages in subject and payload.
//
// # Tests
//
// Most of its tests are in other packages (RELAY_TEST_RUN=long adds the slow ones):
//
//	go test ./test/evidence ./test/commands
package balance
