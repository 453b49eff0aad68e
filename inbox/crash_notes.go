package inbox

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/consumer/inboxrow"
)

// While a handler works, the event's claim keeps other processes from reading its crash note. But a live process has a
// note without a claim at two moments: before its transaction begins, and after that has failed. So a writer takes at
// most notePatience to delete its notes, and a reader keeps looking for so long before it counts a crash. A writer that
// gets no connection in that time cannot be told from one that has crashed.
const (
	notePatience  = 5 * time.Second
	noteLookEvery = 250 * time.Millisecond
	// A reader counts its looks instead of reading the clock, because a look can wait for the writer's whole
	// transaction.
	noteLooks = 1 + int(notePatience/noteLookEvery)
)

const (
	claimsInsert = `INSERT INTO processed_events (consumer, event_id) SELECT $1, id FROM unnest($2::text[]) id ORDER BY id
		ON CONFLICT %s DO NOTHING RETURNING event_id::text`
	claimsDelete = `DELETE FROM processed_events WHERE consumer = $1 AND event_id = ANY ($2::text[])`
	notesSelect  = `SELECT event_id, greatest(attempts, -1 - attempts) FROM inbox_dead WHERE consumer = $1 AND event_id = ANY ($2::text[])`
	notesDelete  = `DELETE FROM inbox_dead d WHERE consumer = $1 AND event_id = ANY ($2::text[]) AND ` + inboxrow.IsNote

	// These precede the writing and the deletion of notes. A note has to outlive only its process, so neither commit
	// waits for a standby. The deletion waits for the disk, or a crash of the database could bring the note back. The
	// lock makes the deletion wait for a writing that is in doubt.
	notesWriteBegin  = `SELECT set_config('synchronous_commit', 'off', true), pg_advisory_xact_lock($1::bigint)`
	notesDeleteBegin = `SELECT set_config('synchronous_commit', 'local', true), pg_advisory_xact_lock($1::bigint)`

	// A note is stale if its writer has died, and a process that knew nothing of it has given the event its effect.
	staleNotesDelete = `DELETE FROM inbox_dead WHERE consumer = $1 AND event_id = ANY (ARRAY(
		SELECT event_id FROM inbox_dead d WHERE consumer = $1 AND ` + inboxrow.IsNote + `
		AND EXISTS (SELECT FROM processed_events p WHERE p.consumer = $1 AND p.event_id = d.event_id) FOR UPDATE SKIP LOCKED))`
)

var errForeignNote = errors.New("an event has the crash note of a process that may be alive")

// crashNotes is the notes of one attempt of a batch. It belongs to one goroutine.
type crashNotes struct {
	*workers
	batch []*delivery
	lock  int64 // the key of the advisory lock
	sent  bool  // the database has got the notes, and may have committed them whatever it has answered
}

// notedEffects first commits notes of the batch's suspects to inbox_dead, and then runs the batch's transaction. The
// notes remain only if the process ends meanwhile, which tells the next one of the crash: that transaction deletes
// them, and after any failure they are deleted here.
func (w *workers) notedEffects(ctx context.Context, batch []*delivery) (err error) {
	notes := &crashNotes{workers: w, batch: batch, lock: rand.Int64()}
	defer func() {
		if err != nil && notes.sent {
			notes.delete(ctx)
		}
	}()
	if err := notes.write(ctx); err != nil {
		return err
	}
	return w.effects(ctx, batch)
}

// write writes a note for the first unprocessed event of each aggregate, if that is a suspect. If the note of another
// process stays for notePatience, write writes nothing, and returns errCrashed.
func (n *crashNotes) write(ctx context.Context) error {
	for look := 1; ; look++ {
		err := n.lookAndWrite(ctx, look == noteLooks)
		if !errors.Is(err, errForeignNote) {
			return err
		}
		if look == 1 {
			n.eventLog(n.batch[0]).Debug("a batch has a crash note, which its writer may still delete", "at_most", notePatience)
		}
		if !wait(ctx.Done(), noteLookEvery) {
			return ctx.Err()
		}
	}
}

// lookAndWrite is one transaction of write. If it finds the note of another process, it returns errForeignNote, or at
// the last look errCrashed.
//
// It claims the events for the length of its transaction: that waits for a live process that still has them, and a note
// never replaces a dead letter.
func (n *crashNotes) lookAndWrite(ctx context.Context, lastLook bool) error {
	var ids []string
	for _, d := range n.batch {
		ids = append(ids, d.ID)
	}
	opening := &pgx.Batch{}
	var claimedIDs []string // the ids that were not processed before
	opening.Queue(fmt.Sprintf(claimsInsert, n.table.ConflictTarget()), n.Name, ids).Query(func(rows pgx.Rows) (err error) {
		claimedIDs, err = pgx.CollectRows(rows, pgx.RowTo[string])
		return err
	})
	notedEnds := n.queueRead(opening, ids)
	return n.transact(ctx, opening, func(tx pgx.Tx) error {
		processed := func(d *delivery) bool { return !slices.Contains(claimedIDs, d.ID) }
		unprocessed := slices.DeleteFunc(slices.Clone(n.batch), processed)
		foreign := slices.ContainsFunc(unprocessed, func(d *delivery) bool { return d.hasForeignNote(notedEnds) })
		if foreign && !lastLook {
			return errForeignNote
		}
		n.adoptEnds(unprocessed, notedEnds)
		if foreign {
			return errCrashed
		}
		writes := &pgx.Batch{}
		writes.Queue(notesWriteBegin, n.lock)
		n.queueWrites(writes, unprocessed)
		writes.Queue(claimsDelete, n.Name, claimedIDs) // the claims were only locks: the events have had no effect yet
		n.sent = true
		return tx.SendBatch(ctx, writes).Close()
	})
}

// queueRead adds the query for the notes of some events. When it runs, it fills the returned map with the number of
// ended processes that each note counts, by event id.
func (n *crashNotes) queueRead(statements *pgx.Batch, ids []string) map[string]int {
	notedEnds := map[string]int{}
	statements.Queue(notesSelect, n.Name, ids).Query(func(rows pgx.Rows) error {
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

// queueWrites adds the statements that write a note for the first event of each lane, if that is a suspect.
func (n *crashNotes) queueWrites(statements *pgx.Batch, events []*delivery) {
	laneSeen := map[string]bool{}
	for _, d := range events {
		if !laneSeen[d.lane] && d.suspect() {
			ends := d.ends + 1 // if another process finds the note, this one has ended too
			reason := inboxrow.NoteMark + processEnded(ends).Error()
			statements.Queue(deadInsert, deadRow(n.Name, d, d.ID, reason, ends)...)
		}
		laneSeen[d.lane] = true
	}
}

// delete tries for notePatience to delete the notes, also when ctx has ended.
func (n *crashNotes) delete(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), notePatience)
	defer cancel()
	for {
		statements := &pgx.Batch{}
		statements.Queue(notesDeleteBegin, n.lock)
		statements.Queue(notesDelete, n.Name, suspectIDs(n.batch))
		err := n.transact(ctx, statements, nil)
		if err == nil {
			return
		}
		if !wait(ctx.Done(), serverFirstPause) {
			n.failureLog(n.batch[0], err).Warn("a crash note could not be deleted: "+
				"it counts as a crash if the event is delivered again", "reason", err)
			return
		}
	}
}
