package publisher

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// batchProgress follows an open batch by progress reads: it reads the stream's last message, several times per round
// trip. The server's own reports are no evidence: they name no stream, domain or sequence, and they count skipped
// duplicates.
type batchProgress struct {
	roundTrip time.Duration // the shortest of this epoch
	samples   int           // round trips that were measured

	unseen    []unseen          // in the order of sending; a progress read removes those up to its message
	askedAt   time.Time         // when the last read began, or unseen got its first message
	asking    int               // reads that have begun, and whose results watch has not taken
	readAhead uint64            // placements up to this sequence were read along with a progress read
	reads     chan progressRead // their results, for the loop
}

// unseen is a message of the open batch that no progress read has shown to be stored yet.
type unseen struct {
	placement
	offset int // bytes of the batch before it
}

// progressRead is the result of a progress read. Its placement is the stream's last message, or zero if that could not
// be read.
type progressRead struct {
	placement
	took  time.Duration
	found []placement // what the stream has at the sequences of the placements that were read along
}

const (
	// A server is far if none of at least farSamples round trips was shorter than farRoundTrip.
	farRoundTrip = 5 * time.Millisecond
	farSamples   = 3

	progressReads     = 8        // reads per round trip, and in flight
	mostProgressBytes = 64 << 10 // a larger event costs too much to read back repeatedly
)

// measured takes a sample of the round trip.
func (p *batchProgress) measured(roundTrip time.Duration) {
	p.samples++
	if p.samples == 1 || roundTrip < p.roundTrip {
		p.roundTrip = roundTrip
	}
}

// follow adds a message. The first read after a pause waits its interval, in which the server stores the message.
func (p *batchProgress) follow(u unseen, now time.Time) {
	if len(p.unseen) == 0 {
		p.askedAt = now
	}
	p.unseen = append(p.unseen, u)
}

// next returns when the next read is due.
func (p *batchProgress) next() (at time.Time, due bool) {
	return p.askedAt.Add(max(p.roundTrip/progressReads, farRoundTrip)), len(p.unseen) > 0 && p.asking < progressReads
}

// staysOpen reports whether a batch stays open behind the event. That is worth it only far from the server, and works
// only if the stream keeps its messages: a work queue can remove one before a progress read has found it.
func (b *batches) staysOpen(ev *outbox.Event) bool {
	far := b.progress.samples >= farSamples && b.progress.roundTrip >= farRoundTrip
	return far && b.reader.Stream.Retention == "limits" && ev.Size() <= mostProgressBytes
}

// watch follows a batch that stays open, and so gets no ack, by progress reads: requests for the stream's last message.
// It applies the reads that have finished, and begins the next one if it is due. It reports whether a read has shown
// that further messages are stored.
func (b *batches) watch(now time.Time) (advanced bool) {
	for len(b.progress.reads) > 0 {
		read := <-b.progress.reads
		b.progress.asking--
		b.dropReadBacks(read.found)
		if b.placeUpTo(read) {
			advanced = true
		}
	}
	if at, due := b.progress.next(); due && !now.Before(at) {
		b.beginProgressRead(now)
	}
	return advanced
}

// dropReadBacks takes the placements that a progress read has found in place out of those that wait for a read-back.
func (b *batches) dropReadBacks(found []placement) {
	b.placements = slices.DeleteFunc(b.placements, func(pl placement) bool { return slices.Contains(found, pl) })
}

// placeUpTo moves b.placed up to the stream's last message, as a progress read has found it, if that is a message of
// the open batch at its predicted sequence. It reports whether it is. Any other last message is ignored: the server
// then refuses the batch, or tend asks for its ack.
func (b *batches) placeUpTo(read progressRead) bool {
	progress := &b.progress
	i := slices.IndexFunc(progress.unseen, func(u unseen) bool { return u.placement == read.placement })
	if i < 0 {
		return false
	}
	progress.unseen = slices.Delete(progress.unseen, 0, i+1)
	progress.measured(read.took)
	b.placed.Store(read.seq - b.base)
	b.reports.Add(1)
	return true
}

// beginProgressRead begins a progress read beside the loop. watch applies its result.
func (b *batches) beginProgressRead(now time.Time) {
	progress := &b.progress
	progress.askedAt = now
	progress.asking++
	placements := progress.unread(b.placements)
	b.spawn(func(ctx context.Context) {
		progress.reads <- readProgress(ctx, b.reader, placements, now)
		b.wake()
	})
}

// unread returns the placements to read along with the next progress read, and notes them so that each is tried once.
func (p *batchProgress) unread(placements []placement) (next []placement) {
	for _, pl := range placements {
		if pl.seq > p.readAhead && len(next) < readBackRequests {
			next = append(next, pl)
			p.readAhead = pl.seq
		}
	}
	return next
}

// readProgress reads the stream's last message, which shows how far an open batch is stored. In the same round trip it
// reads the messages at the placements' sequences: a read-back afterwards would keep their events in the window for a
// second round trip. A read that fails, or finds no message yet, leaves its part of the result zero, and such a
// placement is read back later.
func readProgress(ctx context.Context, r *stream.Reader, placements []placement, began time.Time) progressRead {
	read := progressRead{found: make([]placement, len(placements))}
	var readers sync.WaitGroup
	for i, pl := range placements {
		readers.Go(func() {
			if m, err := r.At(ctx, pl.seq); err == nil {
				read.found[i] = placementOf(&m)
			}
		})
	}
	if m, err := r.Last(ctx); err == nil {
		read.placement = placementOf(&m)
		read.took = time.Since(began)
	}
	readers.Wait()
	return read
}
