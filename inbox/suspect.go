package inbox

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// If a handler ends its process (os.Exit, a fatal error, too much memory), nobody is left to count the attempt, and the
// event ends the next process too. So an event with several deliveries is noted in inbox_dead before it is handled. The note
// is deleted with the effect, or when the handler returns an error. The next process finds the notes of all events that were
// in work when the last one ended, and handles each of them alone. So no event is given up because of another.
const (
	suspicious = 3 // deliveries: two of them ended without an ack
	deadly     = 3 // ends of a process while it handled the event, which was alone each time but the first
)

const (
	noteSelect = `SELECT EXISTS (SELECT FROM processed_events WHERE consumer = $1 AND event_id = $2),
		coalesce((SELECT greatest(attempts, -1 - attempts) FROM inbox_dead WHERE consumer = $1 AND event_id = $2), 0)`
	noteDelete = deadDelete + ` AND NOT EXISTS (SELECT FROM processed_events WHERE consumer = $1 AND event_id = $2)`
)

var errSuspect = errors.New("an event was delivered several times")

// suspect reports whether the event may have ended a process.
func (d *delivery) suspect() bool { return d.deliveries >= suspicious && d.ID != "" }

// process gives an event its effect, unless it had it before.
func (r *runner) process(ctx context.Context, d *delivery) error {
	if !d.suspect() {
		r.alone.RLock()
		defer r.alone.RUnlock()
		return r.effect(ctx, d)
	}
	if !d.asked { // only once: a later note is of this process, which has not ended
		var done bool
		err := r.transaction(ctx, func(tx pgx.Tx) error { return tx.QueryRow(ctx, noteSelect, r.Name, d.ID).Scan(&done, &d.ends) })
		if err != nil || done {
			return err
		}
		d.asked = true
	}
	switch {
	case d.ends >= deadly:
		return processEnded(d.ends)
	case d.ends > 0:
		r.eventLog(d).Warn("an event is handled alone: it was in work when a process ended", "ends", d.ends)
		r.alone.Lock()
		defer r.alone.Unlock()
	default:
		r.alone.RLock()
		defer r.alone.RUnlock()
	}
	err := r.transaction(ctx, func(tx pgx.Tx) error {
		return r.insertDead(ctx, tx, d, d.ID, processEnded(d.ends+1).Error(), d.ends+1)
	})
	if err != nil {
		return err
	}
	if err = r.effect(ctx, d); err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), ackTimeout)
		defer cancel()
		_ = r.transaction(ctx, func(tx pgx.Tx) error { // a note that stays counts as one end
			_, err := tx.Exec(ctx, noteDelete, r.Name, d.ID)
			return err
		})
	}
	return err
}

func processEnded(times int) error {
	return fmt.Errorf("%w: the process has ended while it was handled, %d times", ErrPermanent, times)
}
