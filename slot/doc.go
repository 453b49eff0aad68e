// Package slot (which applications need not import) is the state of relay in PostgreSQL: its replication slot, its
// publication, and the outbox table. Package replication reads from the slot. [github.com/relay/relay/pipeline]
// runs relay in a Go program.
//
//	Inspect  -> State           slot, publication, table and server, as they are now
//	State.Findings              what is wrong with them
//	Create   -> Created         publication and slot, the number of older rows, and the slot's record (Mark)
//	State.Resolve               which tables the slot serves, whatever tables the configuration has
//	List     -> []Slot          all logical slots of the cluster, and the WAL that they hold back
//	Drop                        the slot, if it is a relay's and nobody holds it
//	Explain  -> *finding.Error  an error of PostgreSQL in one line, with a fix
//
// Inspect and List change nothing. Nothing here logs, or keeps a connection.
//
// # Publication first
//
// PostgreSQL decides by the catalogue of that time whether a row is published. So a slot can never read rows through a
// publication that is younger than they are: versions 14 to 17 fail with 42704 in the change callback, and version 18
// skips the rows with a warning in the server's log. So Create creates the publication first, and refuses a slot
// without publication.
//
// If somebody else created the two, PostgreSQL knows neither time nor LSN of either creation. But it knows the slot's
// catalog_xmin: the slot has read all catalogue changes of earlier transactions. If the oldest catalogue row of the
// publication (its own, or that of one of its tables, since ALTER PUBLICATION rewrites only one of them) precedes
// catalog_xmin, the publication is visible to everything that the slot will decode. Publication.OlderThanSlot is this
// proof. The opposite proves nothing: a long transaction, or a physical slot with hot_standby_feedback, keeps the
// catalog_xmin of a good slot low for a while, until the slot moves. So that is only a warning
// (finding.PublicationMaybeYounger). Create and Replace wait until all older transactions have ended and record the
// publication's OID in the record, which proves the order for their own slots.
//
// # The slot's record
//
// PostgreSQL does not know since when relay has served a table, or whether a slot is the one that relay created. The
// slot's record, a [Mark], has that. One copy is in the schema relay_state, and one in the publication's comment. Named
// rules compare the record with the present:
//
//	State.Gap         there is a sign that events are only in the table, until a repair
//	State.Continuity  nothing has happened that could have made the slot pass an event; a lack of proof breaks it
//	State.Stale       the slot is older than its successor, and would replay what that one has delivered
//
// Gap and Continuity also use the stream's facts, if the caller has added them to the State.
//
// The document is in record.go, the merge of its copies in record_merge.go, and the rules in record_rules.go; these are
// pure. record_store.go has the only write path.
//
// # Limits of the record
//
// The statistics cannot show a recreated slot on PostgreSQL 14, where they lag by half a second, on Aurora, or to a
// role that cannot write the record. The only evidence is then relay's newest message in the stream, which fails in
// these cases:
//
//   - The stream is empty, as a work queue often is, or has a subject transform.
//   - A later message was stored, even by a relay that cannot record the gap.
//   - A relay without --confirm-delay has read the slot to release WAL, after five minutes without NATS.
//
// An interval that may be lost begins at the last delivered event. It begins when relay first served the table instead
// if relay slot create has created the new slot, or if that event has neither a receipt nor a message
// (record_losses.go).
//
// A table that joins through Create neither opens a gap nor breaks continuity, unless the role cannot make a running
// leader notice it.
//
// # Tables that join
//
// The record lists the served tables by name and OID (served.go). A dropped table sends nothing, and the others
// continue; a renamed one stays published, and stops relay until that is given the new name (renames.go).
//
// A leader keeps its decision about an unlisted table until that table's next Relation message. So Create commits the
// record before it alters the publication, which makes pgoutput resend those messages. PostgreSQL 14 ignores that for a
// publication of all tables. There Create runs an ALTER TABLE without effect on the joining tables, which takes the
// same SHARE UPDATE EXCLUSIVE lock as adding them to a publication.
//
// # Earlier rows
//
// A slot delivers what commits after its consistent point; earlier rows are in the table only. Create makes the slot
// with an exported snapshot, which contains exactly the earlier rows, and counts them. A repair (package balance) sends
// them.
//
// # Rights
//
// Nothing needs a superuser.
//
//	Inspect, List         CONNECT on the database. PostgreSQL shows address and state of other roles' sessions only to
//	                      members of pg_monitor; a holder of the same role is always visible.
//	Create                REPLICATION. To create the publication: CREATE on the database, and the ownership of the
//	                      table. To count earlier rows: SELECT on the table. To write the record: the privileges of
//	                      State.GrantAdvice, or the ownership of the publication.
//	Drop                  REPLICATION; for the publication its ownership.
//	streaming             REPLICATION. No right on the table.
//
//	CREATE ROLE relay LOGIN REPLICATION PASSWORD '...';
//	-- as the owner of the table:
//	CREATE PUBLICATION outbox_relay FOR TABLE outbox WITH (publish = 'insert', publish_via_partition_root = true);
//	GRANT SELECT ON outbox TO relay;  -- optional, for the count
package slot
