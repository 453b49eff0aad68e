package inbox

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// If a handler ends its process (os.Exit, a fatal error, too much memory), nobody is left to count the attempt, and the
// event ends the next process too. So events with several deliveries are noted in inbox_dead before they are handled. A
// note is deleted with the effect, or when the handler returns an error. The next process finds the notes of all events
// that were in work when the last one ended, and handles each of them alone. So no event is set aside because of
// another.
//
// Handovers raise the number of deliveries as well, so only a note that its writer has abandoned is evidence of a crash
// (I19). Until then the events stay in their batch. Only the first event of each aggregate gets a note, which stands
// for those after it: an operator can retry a note, and that must not let an event overtake another.
// If such a retry fails, it raises the note's count as a crash does.
const (
	suspicious = 3 // deliveries: two of them ended without an ack
	deadly     = 3 // ends of a process while it handled the event, which was alone each time but the first
)

const endedText = "the process has ended while it was handled"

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
func (w *workers) processSuspects(ctx context.Context, batch []*delivery) error {
	crashed := slices.ContainsFunc(batch, func(d *delivery) bool { return d.ends > 0 })
	if crashed && len(batch) > 1 {
		return errCrashed
	}
	if crashed {
		d := batch[0]
		if d.ends >= deadly {
			return processEnded(d.ends)
		}
		w.eventLog(d).Warn("an event is handled alone: it was in work when a process ended", "ends", d.ends)
	}
	leave := w.gate.enter(&pass{events: batch, alone: crashed})
	err := w.notedEffects(ctx, batch)
	leave()
	// The notes have revealed a crash, so the cases above apply now. This does not repeat, because each event's note is
	// read only once.
	if errors.Is(err, errCrashed) {
		return w.processSuspects(ctx, batch)
	}
	return err
}

// hasForeignNote reports whether another process has left a note that counts more ends than this one knows of.
// notedEnds has the count of each note, by event id. Once an event's note has been read, a later one is this process's.
func (d *delivery) hasForeignNote(notedEnds map[string]int) bool {
	return d.suspect() && !d.noteRead && notedEnds[d.ID] > d.ends
}

// adoptEnds raises the ends of events to those of their foreign notes, and marks the notes of all suspects as read.
func (w *workers) adoptEnds(events []*delivery, notedEnds map[string]int) {
	for _, d := range events {
		foreign := d.hasForeignNote(notedEnds)
		d.noteRead = d.suspect()
		if !foreign {
			continue
		}
		d.ends = notedEnds[d.ID]
		// The note also stands for the later events of its aggregate that can have been in the same batch.
		for _, next := range w.lanes.front(d, w.Batch) {
			if next.suspect() {
				next.ends = max(next.ends, 1)
			}
		}
	}
}

func processEnded(times int) error {
	return fmt.Errorf("%w: %s, %d times", ErrPermanent, endedText, times)
}
