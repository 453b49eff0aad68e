package publisher

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// batchProgress follows an open batch by reading the stream's last message, several times per round trip. The server's own
// reports are no evidence: they name no stream, domain or sequence, and they count skipped duplicates.
type batchProgress struct {
	roundTrip time.Duration // the shortest of this epoch
	samples   int

	unseen    []unseen
	askedAt   time.Time
	asking    int
	readAhead uint64 // placements up to this sequence were read along with a progress read
	reads     chan progressRead
}

// unseen is a message of the open batch after the last progress read.
type unseen struct {
	placement
	offset int // bytes of the batch before it
}

// progressRead is the stream's last message; the zero placement if it could not be read.
type progressRead struct {
	placement
	took  time.Duration
	found []placement // the messages at the sequences of open placements
}

const (
	// A server is far if none of at least farSamples round trips was shorter than farRoundTrip.
	farRoundTrip = 5 * time.Millisecond
	farSamples   = 3

	progressReads     = 8        // reads per round trip, and in flight
	mostProgressBytes = 64 << 10 // a larger event costs too much to read back repeatedly
)

// measured takes a sample of the round trip.
func (w *batchProgress) measured(roundTrip time.Duration) {
	w.samples++
	if w.samples == 1 || roundTrip < w.roundTrip {
		w.roundTrip = roundTrip
	}
}

// follow adds a message. The first read after a pause waits its interval, in which the server stores the message.
func (w *batchProgress) follow(u unseen, now time.Time) {
	if len(w.unseen) == 0 {
		w.askedAt = now
	}
	w.unseen = append(w.unseen, u)
}

// next returns when the next read is due.
func (w *batchProgress) next() (at time.Time, due bool) {
	return w.askedAt.Add(max(w.roundTrip/progressReads, farRoundTrip)), len(w.unseen) > 0 && w.asking < progressReads
}

// staysOpen reports whether a batch stays open behind the event. That is worth it only far from the server, and works
// only if the stream keeps its messages: a work queue can remove one before the witness has read it.
func (b *batches) staysOpen(ev *outbox.Event) bool {
	far := b.progress.samples >= farSamples && b.progress.roundTrip >= farRoundTrip
	return far && b.reader.Stream.Retention == "limits" && ev.Size() <= mostProgressBytes
}

// watch takes the progress reads that have arrived, reports whether one has placed messages, and begins the next read. A
// progress read of anything else is ignored: the batch is then refused, or asked about.
func (b *batches) watch(now time.Time) (placed bool) {
	w := &b.progress
	for len(w.reads) > 0 {
		s := <-w.reads
		w.asking--
		b.placements = slices.DeleteFunc(b.placements, func(c placement) bool { return slices.Contains(s.found, c) })
		if i := slices.IndexFunc(w.unseen, func(u unseen) bool { return u.placement == s.placement }); i >= 0 {
			w.unseen = slices.Delete(w.unseen, 0, i+1)
			placed = true
			w.measured(s.took)
			b.placed.Store(s.seq - b.base)
			b.reports.Add(1)
		}
	}
	if at, due := w.next(); due && !now.Before(at) {
		w.askedAt = now
		w.asking++
		placements := w.unread(b.placements)
		b.spawn(func(ctx context.Context) {
			w.reads <- readProgress(ctx, b.reader, placements, now)
			b.wake()
		})
	}
	return placed
}

// unread returns the placements to read along with the next progress read.
func (w *batchProgress) unread(placements []placement) (next []placement) {
	for _, c := range placements {
		if c.seq > w.readAhead && len(next) < readBackRequests {
			next = append(next, c)
			w.readAhead = c.seq
		}
	}
	return next
}

// readProgress reads the last message, and the placements in the same round trip: a read-back afterwards would hold the window for a
// second one. A placement that is not found yet is left to the read-back.
func readProgress(ctx context.Context, r *stream.Reader, placements []placement, began time.Time) progressRead {
	s := progressRead{found: make([]placement, len(placements))}
	var readers sync.WaitGroup
	for i, c := range placements {
		readers.Go(func() {
			if m, err := r.At(ctx, c.seq); err == nil {
				s.found[i] = placementOf(&m)
			}
		})
	}
	if m, err := r.Last(ctx); err == nil {
		s.placement = placementOf(&m)
		s.took = time.Since(began)
	}
	readers.Wait()
	return s
}
