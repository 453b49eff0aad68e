package inbox

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/outbox"
)

// A repair stores a copy of an event, and the stream keeps that for a whole max age. If the copy is a duplicate, its
// claim is older, and would be pruned while the copy can still be delivered. So each transaction after which a copy is
// acked as a duplicate gives the claim the present time.
//
// A collision does the same. Only the claim of the plain id leads to the substitute, so without it a redelivery would
// take effect again.

// renewalUpdate renews each claim in $2 that is from before its time in $3, when its copy was stored. A younger claim
// outlives the copy as it is, and the attempt that has made it may still have to recognise it by its time; see
// claimIsOwn.
//
// It waits for a locked claim, because the transaction that has the lock may roll back. Like claimSQL, it locks in
// sorted order. A takeover that meets such a lock handles no event meanwhile. The statement can also deadlock with a
// prune of the same ids, after which the loser tries again.
const renewalUpdate = `UPDATE processed_events SET processed_at = now() WHERE consumer = $1 AND event_id = ANY (ARRAY(
	SELECT p.event_id FROM processed_events p JOIN unnest($2::text[], $3::timestamptz[]) c (id, stored) ON c.id = p.event_id
	WHERE p.consumer = $1 AND p.event_id = ANY ($2::text[]) AND p.processed_at < c.stored
	ORDER BY p.event_id FOR NO KEY UPDATE OF p))`

// renewalProbe changes nothing, and fails if the table refuses every update.
const renewalProbe = `UPDATE processed_events SET processed_at = now() WHERE false`

// checkRenewal turns the renewal off if the table refuses it in spite of the privilege, as a published table without a
// replica identity does. Each event that a repair sends would fail otherwise.
func (s *service) checkRenewal(ctx context.Context, tx pgx.Tx) error {
	savepoint, err := tx.Begin(ctx)
	if err != nil {
		return err
	}
	_, refusal := savepoint.Exec(ctx, renewalProbe)
	if err := savepoint.Rollback(ctx); err != nil { // the connection has failed, and not the statement
		return err
	}
	if refusal != nil {
		s.mayRenew = false
		s.Log.Warn("processed_events refuses updates, so a repair's copy does not renew its id", "reason", refusal)
	}
	return nil
}

// queueRenewal adds the statement that renews the claims of the events that a repair has sent, or whose ids have
// collided. It adds none if there is no such event, or if this role may not run it.
//
// The statement must follow the transaction's claim. Otherwise two transactions could each hold a lock for which the
// claim of the other waits.
func (s *service) queueRenewal(statements *pgx.Batch, events []*delivery) {
	if !s.mayRenew {
		return
	}
	var ids []string
	var stored []time.Time
	for _, d := range events {
		if d.Header.Get(outbox.HeaderRepaired) == "" && !d.collided {
			continue
		}
		for _, id := range d.recordIDs() {
			ids = append(ids, id)
			stored = append(stored, d.storedBy())
		}
	}
	if len(ids) > 0 {
		statements.Queue(renewalUpdate, s.Name, ids, stored)
	}
}

// storedBy returns a time by which the stream had stored the event.
func (d *delivery) storedBy() time.Time {
	if d.fromHeld() { // inbox_held does not keep that time
		return time.Now()
	}
	return d.stored
}
