package inbox

import (
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/outbox"
)

// A repair stores a copy of an event, and the stream keeps that for a whole max age. If the copy is a duplicate, its
// claim is older, and would be pruned while the copy can still be delivered. So each transaction after which a copy is
// acked as a duplicate gives the claim the present time.

// renewalUpdate renews the claims from before $3, when the copies were stored. A younger claim outlives its copy as it
// is, and the attempt that has made it may still have to recognise it by its time; see claimIsOwn.
//
// It waits for a locked claim, because the transaction that has the lock may roll back. Like claimSQL, it locks in
// sorted order.
const renewalUpdate = `UPDATE processed_events SET processed_at = now() WHERE consumer = $1 AND event_id = ANY (ARRAY(
	SELECT event_id FROM processed_events WHERE consumer = $1 AND event_id = ANY ($2::text[]) AND processed_at < $3
	ORDER BY event_id FOR NO KEY UPDATE))`

// queueRenewal adds the statement that renews the claims of the events that a repair has sent. It adds none if there is
// no such event, or if this role may not run it.
//
// The statement must follow the transaction's claim. Otherwise two transactions could each hold a lock for which the
// claim of the other waits.
func (s *service) queueRenewal(statements *pgx.Batch, events []*delivery) {
	var copies []*delivery
	for _, d := range events {
		if d.Header.Get(outbox.HeaderRepaired) != "" {
			copies = append(copies, d)
		}
	}
	if len(copies) == 0 || !s.mayRenew {
		return
	}
	statements.Queue(renewalUpdate, s.Name, recordIDs(copies), lastStored(copies))
}

// lastStored returns a time by which the stream had stored all these events.
func lastStored(events []*delivery) (last time.Time) {
	for _, d := range events {
		if d.fromHeld() { // inbox_held does not keep that time
			return time.Now()
		}
		if d.stored.After(last) {
			last = d.stored
		}
	}
	return last
}
