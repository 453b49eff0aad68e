package inbox

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/consumer/inboxrow"
)

// If a handler ends its process (os.Exit, a fatal error, too much memory), nobody is left to count the attempt, and the
// event ends the next process too. So events with several deliveries are noted in inbox_dead before they are handled. A
// note is deleted with the effect, or when the handler returns an error. The next process finds the notes of all events
// that were in work when the last one ended, and handles each of them alone. So no event is set aside because of
// another.
//
// Handovers raise the number of deliveries as well, so only a note that is found again is evidence of a crash. Until
// then the events stay in their batch. Only the first event of each aggregate gets a note, which stands for those after
// it: an operator can retry a note, and that must not let an event overtake another.
const (
	suspicious = 3 // deliveries: two of them ended without an ack
	deadly     = 3 // ends of a process while it handled the event, which was alone each time but the first
)

const endedText = "the process has ended while it was handled"

const (
	claimsInsert = `INSERT INTO processed_events (consumer, event_id) SELECT $1, id FROM unnest($2::text[]) id ORDER BY id
		ON CONFLICT DO NOTHING RETURNING event_id`
	claimsDelete = `DELETE FROM processed_events WHERE consumer = $1 AND event_id = ANY ($2::text[])`
	notesSelect  = `SELECT event_id, greatest(attempts, -1 - attempts) FROM inbox_dead WHERE consumer = $1 AND event_id = ANY ($2::text[])`
	notesDelete  = `DELETE FROM inbox_dead d WHERE consumer = $1 AND event_id = ANY ($2::text[]) AND ` + inboxrow.IsNote

	// A note is stale if its writer has died, and a process that knew nothing of it has given the event its effect.
	staleNotesDelete = `DELETE FROM inbox_dead WHERE consumer = $1 AND event_id = ANY (ARRAY(
		SELECT event_id FROM inbox_dead d WHERE consumer = $1 AND ` + inboxrow.IsNote + `
		AND EXISTS (SELECT FROM processed_events p WHERE p.consumer = $1 AND p.event_id = d.event_id) FOR UPDATE SKIP LOCKED))`
)

var errCrashed = errors.New("an event was in work when a process ended")

// suspect reports whether the event may have ended a process.
func (d *delivery) suspect() bool { return d.deliveries >= suspicious && d.ID != "" }

// suspectIDs returns the ids of the events that can have a note.
func suspectIDs(batch []*delivery) (ids []string) {
	for _, d := range batch {
		if d.suspect() {
			ids = append(ids, d.ID)
		}
	}
	return ids
}

// processSuspects handles a batch with suspects: events that were delivered so often that their handler may have ended
// a process. An event's ends counts the crashes that it is known to have been in work at. Without any, the batch is
// handled as usual, but with notes that would reveal a crash. With some, an event must be handled alone, so a larger
// batch gets errCrashed, and the worker splits it. With too many, the event fails for good.
func (r *runner) processSuspects(ctx context.Context, batch []*delivery) error {
	crashed := slices.ContainsFunc(batch, func(d *delivery) bool { return d.ends > 0 })
	if crashed && len(batch) > 1 {
		return errCrashed
	}
	if crashed {
		d := batch[0]
		if d.ends >= deadly {
			return processEnded(d.ends)
		}
		r.eventLog(d).Warn("an event is handled alone: it was in work when a process ended", "ends", d.ends)
	}
	leave := r.gate.enter(&pass{events: batch, alone: crashed})
	err := r.notedEffects(ctx, batch)
	leave()
	// The notes have revealed a crash, so the cases above apply now. This does not repeat, because each event's note is
	// read only once.
	if errors.Is(err, errCrashed) {
		return r.processSuspects(ctx, batch)
	}
	return err
}

// notedEffects first commits notes of the batch's suspects to inbox_dead, and then runs the batch's transaction. The
// notes remain only if the process ends meanwhile, which tells the next one of the crash: that transaction deletes
// them, and if it fails, they are deleted here.
func (r *runner) notedEffects(ctx context.Context, batch []*delivery) error {
	if err := r.writeNotes(ctx, batch); err != nil {
		return err
	}
	err := r.effects(ctx, batch)
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), ackTimeout)
		defer cancel()
		_, _ = r.updateDead(ctx, notesDelete, suspectIDs(batch)) // a note that stays counts as one end
	}
	return err
}

// writeNotes writes a note into inbox_dead for the first unprocessed event of each aggregate, if that is a suspect. If
// the note of an earlier process reveals a crash, writeNotes writes nothing, and returns errCrashed.
//
// It claims the events for the length of its transaction: that waits for a live process that still has them, and a note
// never replaces a dead letter.
func (r *runner) writeNotes(ctx context.Context, batch []*delivery) error {
	var ids []string
	for _, d := range batch {
		ids = append(ids, d.ID)
	}
	opening := &pgx.Batch{}
	var claimedIDs []string // the ids that were not processed before
	opening.Queue(claimsInsert, r.Name, ids).Query(func(rows pgx.Rows) (err error) {
		claimedIDs, err = pgx.CollectRows(rows, pgx.RowTo[string])
		return err
	})
	notedEnds := r.queueNotesRead(opening, ids)
	return r.transact(ctx, opening, func(tx pgx.Tx) error {
		processed := func(d *delivery) bool { return !slices.Contains(claimedIDs, d.ID) }
		unprocessed := slices.DeleteFunc(slices.Clone(batch), processed)
		if newCrash := r.adoptEnds(unprocessed, notedEnds); newCrash {
			return errCrashed
		}
		writes := &pgx.Batch{}
		r.queueNotes(writes, unprocessed)
		writes.Queue(claimsDelete, r.Name, claimedIDs) // the claims were only locks: the events have had no effect yet
		return tx.SendBatch(ctx, writes).Close()
	})
}

// queueNotesRead adds the query for the notes of some events. When it runs, it fills the returned map with the number
// of ended processes that each note counts, by event id.
func (r *runner) queueNotesRead(statements *pgx.Batch, ids []string) map[string]int {
	notedEnds := map[string]int{}
	statements.Queue(notesSelect, r.Name, ids).Query(func(rows pgx.Rows) error {
		var id string
		var ends int
		_, err := pgx.ForEachRow(rows, []any{&id, &ends}, func() error {
			notedEnds[id] = ends
			return nil
		})
		return err
	})
	return notedEnds
}

// queueNotes adds the statements that write a note for the first event of each lane, if that is a suspect.
func (r *runner) queueNotes(statements *pgx.Batch, events []*delivery) {
	laneSeen := map[string]bool{}
	for _, d := range events {
		if !laneSeen[d.lane] && d.suspect() {
			ends := d.ends + 1 // if another process finds the note, this one has ended too
			reason := inboxrow.NoteMark + processEnded(ends).Error()
			statements.Queue(deadInsert, deadRow(r.Name, d, d.ID, reason, ends)...)
		}
		laneSeen[d.lane] = true
	}
}

// adoptEnds raises the ends of suspect events to those of their notes in inbox_dead, and reports whether that has
// revealed a crash that this process did not know of. notedEnds has, by event id, how many processes have ended while
// they handled the event. Each event's note is read only once.
func (r *runner) adoptEnds(events []*delivery, notedEnds map[string]int) (newCrash bool) {
	for _, d := range events {
		if d.noteRead || !d.suspect() { // a later note is of this process, which has not ended
			continue
		}
		d.noteRead = true
		if notedEnds[d.ID] <= d.ends {
			continue
		}
		newCrash = true
		d.ends = notedEnds[d.ID]
		// The note also stands for the later events of its aggregate that can have been in the same batch.
		for _, next := range r.lanes.front(d, r.Batch) {
			if next.suspect() {
				next.ends = max(next.ends, 1)
			}
		}
	}
	return newCrash
}

func processEnded(times int) error {
	return fmt.Errorf("%w: %s, %d times", ErrPermanent, endedText, times)
}
