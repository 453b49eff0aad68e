package publisher

import (
	"context"
	"slices"
	"time"

	"github.com/relay/relay/outbox"
)

// witness follows an open batch by reading the stream's last message, several times per round trip. The server's own
// reports are no evidence: they name no stream, domain or sequence, and they count skipped duplicates.
type witness struct {
	roundTrip time.Duration // the shortest of this epoch
	samples   int

	unseen    []unseen
	askedAt   time.Time
	asking    int
	sightings chan sighting
}

// unseen is a message of the open batch after the last sighting.
type unseen struct {
	claim
	offset int // bytes of the batch before it
}

// sighting is the stream's last message; the zero claim if it could not be read.
type sighting struct {
	claim
	took time.Duration
}

const (
	// A server is far if none of at least farSamples round trips was shorter than farRoundTrip.
	farRoundTrip = 5 * time.Millisecond
	farSamples   = 3

	witnesses      = 8        // reads per round trip, and in flight
	witnessedBytes = 64 << 10 // a larger event costs too much to read back repeatedly
)

func (w *witness) measured(roundTrip time.Duration) {
	if w.samples++; w.samples == 1 || roundTrip < w.roundTrip {
		w.roundTrip = roundTrip
	}
}

// next returns when the next read is due.
func (w *witness) next() (at time.Time, due bool) {
	return w.askedAt.Add(max(w.roundTrip/witnesses, farRoundTrip)), len(w.unseen) > 0 && w.asking < witnesses
}

// witnessed reports whether a batch stays open behind the event. A work queue can remove it before it is read.
func (b *batches) witnessed(ev *outbox.Event) bool {
	return b.witness.samples >= farSamples && b.witness.roundTrip >= farRoundTrip &&
		b.reader.Stream.Retention == "limits" && ev.Size() <= witnessedBytes
}

// watch takes the sightings that have arrived, reports whether one has placed messages, and begins the next read. A
// sighting of anything else is ignored: the batch is then refused, or asked about.
func (b *batches) watch(now time.Time) (placed bool) {
	w := &b.witness
	for len(w.sightings) > 0 {
		s := <-w.sightings
		w.asking--
		if i := slices.IndexFunc(w.unseen, func(u unseen) bool { return u.claim == s.claim }); i >= 0 {
			w.unseen, placed = slices.Delete(w.unseen, 0, i+1), true
			w.measured(s.took)
			b.placed.Store(s.seq - b.base)
			b.reports.Add(1)
		}
	}
	if at, due := w.next(); due && !now.Before(at) {
		w.askedAt = now
		w.asking++
		b.spawn(func(ctx context.Context) {
			var s sighting
			if m, err := b.reader.Last(ctx); err == nil {
				s = sighting{claimOf(&m), time.Since(now)}
			}
			w.sightings <- s
			b.wake()
		})
	}
	return placed
}
