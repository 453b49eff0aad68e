package inbox

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/inboxrow"
)

// If a handler ends its process (os.Exit, a fatal error, too much memory), nobody is left to count the attempt, and the
// event ends the next process too. So an event with several deliveries is noted in inbox_dead before it is handled. The note
// is deleted with the effect, or when the handler returns an error. The next process finds the notes of all events that were
// in work when the last one ended, and handles each of them alone. So no event is given up because of another.
const (
	suspicious = 3 // deliveries: two of them ended without an ack
	deadly     = 3 // ends of a process while it handled the event, which was alone each time but the first
)

const endedText = "the process has ended while it was handled"

const (
	noteSelect = `SELECT coalesce((SELECT greatest(attempts, -1 - attempts) FROM inbox_dead WHERE consumer = $1 AND event_id = $2
		AND NOT EXISTS (SELECT FROM processed_events WHERE consumer = $1 AND event_id = $2)), 0)`
	noteDelete  = deadDelete + ` AND ` + inboxrow.IsNote
	claimDelete = `DELETE FROM processed_events WHERE consumer = $1 AND event_id = $2`

	// A note is stale if its writer has died, and a process that knew nothing of it has given the event its effect.
	staleNotesDelete = `DELETE FROM inbox_dead WHERE consumer = $1 AND event_id = ANY (ARRAY(
		SELECT event_id FROM inbox_dead d WHERE consumer = $1 AND ` + inboxrow.IsNote + `
		AND EXISTS (SELECT FROM processed_events p WHERE p.consumer = $1 AND p.event_id = d.event_id) FOR UPDATE SKIP LOCKED))`
)

var errSuspect = errors.New("an event was delivered several times")

// suspect reports whether the event may have ended a process.
func (d *delivery) suspect() bool { return d.deliveries >= suspicious && d.ID != "" }

// processSuspect is process for an event that may have ended a process.
func (r *runner) processSuspect(ctx context.Context, d *delivery) error {
	if !d.asked { // only once: a later note is of this process, which has not ended
		err := r.transaction(ctx, func(tx pgx.Tx) error { return tx.QueryRow(ctx, noteSelect, r.Name, d.ID).Scan(&d.ends) })
		if err != nil {
			return err
		}
		d.asked = true
	}
	if d.ends >= deadly {
		return processEnded(d.ends)
	}
	if d.ends > 0 {
		r.eventLog(d).Warn("an event is handled alone: it was in work when a process ended", "ends", d.ends)
	}
	alone := []*delivery{d}
	defer r.gate.enter(&pass{events: alone, alone: d.ends > 0})()
	if err := r.writeNote(ctx, d); err != nil {
		return err
	}
	err := r.effects(ctx, alone)
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), ackTimeout)
		defer cancel()
		_, _ = r.updateDead(ctx, noteDelete, d.ID) // a note that stays counts as one end
	}
	return err
}

// writeNote notes an event unless it is processed. It claims the event meanwhile, so that a note never replaces a dead letter.
func (r *runner) writeNote(ctx context.Context, d *delivery) error {
	return r.transaction(ctx, func(tx pgx.Tx) error {
		tag, err := tx.Exec(ctx, claim, r.Name, d.ID)
		if err != nil || tag.RowsAffected() == 0 {
			return err
		}
		if err := r.insertDead(ctx, tx, d, d.ID, inboxrow.NoteMark+processEnded(d.ends+1).Error(), d.ends+1); err != nil {
			return err
		}
		_, err = tx.Exec(ctx, claimDelete, r.Name, d.ID)
		return err
	})
}

func processEnded(times int) error {
	return fmt.Errorf("%w: %s, %d times", ErrPermanent, endedText, times)
}
