package ledger

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/evidence/history"
	"github.com/relay/relay/internal/limits"
	"github.com/relay/relay/internal/postgres/pgtext"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

const (
	writeEvery   = 200 * time.Millisecond
	holdMost     = 2 * time.Second // for which a write holds back a confirmation
	writeTimeout = 5 * time.Second
	retryEvery   = time.Second
	persistent   = 30      // failures in a row, which a restart of PostgreSQL does not explain
	mostBuffered = 1 << 17 // receipts; further ones are dropped, and a comparison reads the stream in their place
)

// openTimeout bounds the preparation of a session. It reads the list of all segments, which after years without
// retention takes a busy server longer than a write may.
const openTimeout = 20 * time.Second

// idleAfter is how long the connection waits for the next receipt. That spares a slow outbox a login for each event,
// and a smart shutdown of PostgreSQL waits for it. It ends before the server's own idle timeout, which is writeTimeout.
const idleAfter = writeTimeout - time.Second

// Recorder writes a publisher's receipts in the background. It is safe for concurrent use.
type Recorder struct {
	Repair bool // the publisher is a repair; set it before the first receipt

	slot     string
	database func(context.Context) (*pgx.ConnConfig, error)
	open     Open
	work     chan struct{} // tells the goroutine of Start that there are chunks to write

	// These belong to the goroutine of Start.
	conn   *pgx.Conn      // nil until a write needs it, and again after a failure or idleAfter
	used   time.Time      // when the last write began
	opened StreamID       // for which open has last succeeded; 0 before that, and after the state proved unavailable
	era    history.Era    // what open has last returned
	server history.Server // that conn leads to; zero until surviving has asked on this connection

	// added counts the receipts that were ever buffered, and released those of them that no longer hold back a
	// confirmation. Both only grow.
	added, released atomic.Uint64
	// off means that receipts are dropped: see Enable. failing means that the last flush has failed, or that the
	// present one has taken longer than holdMost.
	off, failing atomic.Bool
	dropped      atomic.Uint64 // see Dropped
	// Notify sets newSession, and the next write then connects anew, because conn may lead to a former primary.
	newSession atomic.Bool

	mu       sync.Mutex
	timeline string     // see From
	opening  bool       // the next receipt is the first of a session
	chunks   []buffered // that no flush has taken yet, or that one has failed to write; oldest first
	buffered int        // the receipts in chunks, and those that a flush is writing
	wake     func()     // see Notify
	backdate int64      // see Backdating
}

// buffered is a chunk that is yet to be written.
type buffered struct {
	Chunk
	stream stream.State   // when its first event was stored
	opens  bool           // it is the first of a session
	last   history.Commit // the commit of its newest receipt
}

// Opening describes the first receipts of a session, or of a stream.
type Opening struct {
	Stream stream.State // as the publisher saw it before them
	First  uint64       // the sequence of the first
	// Latest returns the one with the highest sequence up to a limit, the zero Entry if there is none.
	Latest func(limit uint64) Entry
}

// Open prepares the ledger for receipts, and returns the present era.
type Open func(ctx context.Context, conn *pgx.Conn, o Opening) (history.Era, error)

// NewRecorder returns a recorder that buffers receipts until it is started.
func NewRecorder(slot string, database func(context.Context) (*pgx.ConnConfig, error), open Open) *Recorder {
	return &Recorder{slot: slot, database: database, open: open, work: make(chan struct{}, 1), wake: func() {}}
}

// Enable sets whether receipts are kept. They are from the start, until the state proves unavailable.
func (r *Recorder) Enable(on bool) { r.off.Store(!on) }

// Stored takes the receipt of an event. It does not block.
func (r *Recorder) Stored(ev *outbox.Event, in *stream.State, sequence uint64) {
	r.take(ev, in, sequence, false)
}

// Duplicate is Stored for a duplicate ack whose message is gone, so that the publisher could not compare it with the
// event.
func (r *Recorder) Duplicate(ev *outbox.Event, in *stream.State, sequence uint64) {
	r.take(ev, in, sequence, true)
}

// Dropped counts the receipts that were not kept. It tells the audit that a sequence without one may be this slot's.
func (r *Recorder) Dropped() uint64 { return r.dropped.Load() }

// Backdating returns the longest time from an event's created_at to its commit since the last call.
func (r *Recorder) Backdating() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	longest := time.UnixMicro(r.backdate).Sub(time.UnixMicro(0)) // saturates
	r.backdate = 0
	return longest
}

// take buffers the receipt of an event that was stored at a sequence of the stream in. It adds it to the newest chunk,
// or begins another chunk if it does not fit there or is the first of a session. It drops the receipt while the
// recorder is off or its buffer is full.
func (r *Recorder) take(ev *outbox.Event, in *stream.State, sequence uint64, duplicate bool) {
	if r.off.Load() {
		r.dropped.Add(1)
		return
	}
	id := IDOf(in.Created)
	e := Entry{
		Key: stream.KeyOf(ev.ID), Kind: Receipt, Sequence: sequence, Committed: ev.CommitTime.UnixMicro(),
		Content: ContentOf(ev.Subject, ev.Payload), Stamp: ev.Stamp(), Repair: r.Repair, Duplicate: duplicate,
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if created := ev.CreatedAt(); created != 0 { // for Backdating
		r.backdate = max(r.backdate, e.Committed-created)
	}
	if r.buffered >= mostBuffered {
		r.dropped.Add(1)
		return
	}
	last := len(r.chunks) - 1
	if last < 0 || r.opening || !r.chunks[last].takes(&e, id, r.timeline) {
		r.chunks = append(r.chunks, buffered{Chunk: Chunk{Stream: id, Acked: true, Range: Range{First: sequence}}, stream: *in, opens: r.opening})
		last++
		r.opening = false
		r.signal()
	}
	c := &r.chunks[last]
	c.Add(e, ev.CreatedAt())
	c.Last = sequence // the end of the chunk's range
	// By the commit of its newest receipt, surviving tells whether a failover or a restore has rolled a chunk back.
	c.last = history.Commit{Timeline: r.timeline, LSN: ev.Position.CommitLSN}
	if !r.Repair { // a repair's time is of another clock
		c.last.At = e.Committed
	}
	r.buffered++
	r.added.Add(1)
}

// takes reports whether a receipt can follow the chunk's. That of a duplicate ack stands alone, since it is checked by
// itself.
func (c *buffered) takes(e *Entry, of StreamID, timeline string) bool {
	sameHistory := c.Stream == of && c.last.Timeline == timeline
	alone := e.Duplicate || c.packed[len(c.packed)-1]&duplicateBit != 0
	fits := c.Last < e.Sequence && c.Len() < ChunkEntries
	return sameHistory && !alone && fits
}

func (r *Recorder) signal() {
	select {
	case r.work <- struct{}{}:
	default:
	}
}

// Progress returns the number of receipts that were taken, and how many of them no longer hold back a confirmation:
// they are written, or the ledger is failing.
func (r *Recorder) Progress() (taken, released uint64) {
	taken = r.added.Load()
	if r.failing.Load() {
		return taken, taken
	}
	return taken, r.released.Load()
}

// Notify sets the function to call after Progress has released receipts. A leader calls it as each session begins.
func (r *Recorder) Notify(wake func()) {
	r.newSession.Store(true)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.wake = wake
	r.opening = true
}

// Start writes receipts until stop is called, which writes the rest.
func (r *Recorder) Start(ctx context.Context, log *slog.Logger) (stop func()) {
	ctx = context.WithoutCancel(ctx) // a publisher still stores events while it drains
	stopped := make(chan struct{})
	var owner sync.WaitGroup
	owner.Go(func() {
		defer r.disconnect(ctx)
		r.writeUntil(ctx, stopped, log)
		if r.Repair {
			r.flushRest(ctx, log)
		}
	})
	return func() {
		close(stopped)
		owner.Wait()
	}
}

// writeUntil flushes whenever there are chunks, with a pause after each time, and once more when stopped is closed. It
// warns if the failures persist.
func (r *Recorder) writeUntil(ctx context.Context, stopped <-chan struct{}, log *slog.Logger) {
	failures := 0
	for running := true; running; {
		running = r.awaitWork(ctx, stopped)
		pause := writeEvery
		if err := r.flush(ctx); err != nil {
			pause = retryEvery
			failures++
			if failures == persistent {
				log.Warn("receipts cannot be written, trying again", "code", finding.AuditUnavailable, "reason", err)
			}
		} else {
			failures = 0
		}
		select {
		case <-stopped:
		case <-time.After(pause):
		}
	}
}

// flushRest keeps trying to write the last receipts of a repair, for example until a connection becomes free, and warns
// if that still fails after writeTimeout. Only a repair needs this: after a leader's stop, PostgreSQL can send the
// events again.
func (r *Recorder) flushRest(ctx context.Context, log *slog.Logger) {
	for began := time.Now(); r.unwritten() > 0; {
		<-time.After(writeEvery)
		err := r.flush(ctx)
		if err != nil && time.Since(began) > writeTimeout {
			log.Warn("the receipts of the repair's last events are not written", "code", finding.AuditUnavailable,
				"events", r.unwritten(), "reason", err)
			return
		}
	}
}

// AwaitWritten returns when a started recorder has written all receipts, however often it has to try.
func (r *Recorder) AwaitWritten(ctx context.Context) error {
	for r.unwritten() > 0 {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(writeEvery):
		}
	}
	return nil
}

func (r *Recorder) unwritten() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.buffered
}

// awaitWork waits until there are chunks to write, or returns false once the recorder is stopped. Meanwhile it closes a
// connection that has been idle for idleAfter.
func (r *Recorder) awaitWork(ctx context.Context, stopped <-chan struct{}) (running bool) {
	for idle := time.After(idleAfter - time.Since(r.used)); ; {
		// A select chooses at random among its ready cases, so the stop is checked first and by itself.
		select {
		case <-stopped:
			return false
		default:
		}
		select {
		case <-stopped:
		case <-r.work:
			return true
		case <-idle:
			r.disconnect(ctx)
		}
	}
}

// flush writes the buffered chunks, and then releases their receipts, so that these no longer hold back the
// confirmation of their LSN. It also releases them if the write fails or is slow, and then marks the recorder as
// failing. After an ambiguous failure chunks can be written twice, which changes no verdict.
func (r *Recorder) flush(ctx context.Context) (err error) {
	r.mu.Lock()
	chunks := r.chunks
	receipts := r.buffered
	taken := r.added.Load()
	r.chunks = nil
	r.mu.Unlock()
	// A slow write must not stall the slot, so after holdMost the receipts are released although they are not written.
	hold := cmp.Or(limits.Of(ctx).Receipts, holdMost)
	slow := time.AfterFunc(hold, func() { r.release(taken, true) })
	for len(chunks) > 0 && !r.off.Load() && err == nil {
		chunks, err = r.write(ctx, chunks)
	}
	slow.Stop()
	// Trying again would not help, so the recorder turns itself off until somebody calls Enable.
	if errors.Is(err, state.ErrUnavailable) {
		r.opened = 0
		err = nil
		r.off.Store(true)
	}
	failed := err != nil
	defer r.release(taken, failed)
	r.endFlush(receipts, chunks, failed)
	return err
}

// endFlush takes the receipts of a flush out of the buffer's count. If the flush has failed, its unwritten chunks go
// back to the front of the buffer. Otherwise there are some only if the recorder is off, and they are dropped.
func (r *Recorder) endFlush(receipts int, unwritten []buffered, failed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.buffered -= receipts
	if !failed {
		r.dropped.Add(uint64(entriesOf(unwritten)))
		return
	}
	r.chunks = slices.Concat(unwritten, r.chunks)
	r.buffered += entriesOf(unwritten)
	r.signal()
}

func entriesOf(chunks []buffered) (n int) {
	for i := range chunks {
		n += chunks[i].Len()
	}
	return n
}

// release notes that the first taken receipts no longer hold back a confirmation, and wakes the leader.
func (r *Recorder) release(taken uint64, failing bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.released.Store(max(r.released.Load(), taken))
	r.failing.Store(failing)
	r.wake()
}

// write connects, prepares the ledger, and stores as many of the first chunks as fit into one small transaction. It
// drops those among them whose events were rolled back. It returns the chunks that are left, after an error all.
func (r *Recorder) write(ctx context.Context, chunks []buffered) (rest []buffered, err error) {
	if err := r.connect(ctx); err != nil {
		return chunks, err
	}
	defer func() {
		if err != nil {
			r.disconnect(ctx)
		}
	}()
	if err := r.prepare(ctx, chunks); err != nil {
		return chunks, err
	}
	writing, cancel := context.WithTimeout(ctx, cmp.Or(limits.Of(ctx).Receipts, writeTimeout))
	defer cancel()
	n := oneTransaction(chunks)
	written, err := r.surviving(writing, chunks[:n])
	if err == nil {
		err = Ledger{r.conn, r.slot}.Write(writing, written...)
	}
	if err != nil {
		return chunks, err
	}
	return chunks[n:], nil
}

// prepare calls r.open, which readies the ledger for receipts, if the first chunk begins a session or is of another
// stream than the last call was for. It keeps the resulting era, and notes a success, so that a repeated write does not
// open the ledger again.
func (r *Recorder) prepare(ctx context.Context, chunks []buffered) (err error) {
	first := &chunks[0]
	if !first.opens && r.opened == first.Stream {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	opening := Opening{Stream: first.stream, First: first.First, Latest: func(limit uint64) Entry { return latestIn(chunks, limit) }}
	if r.era, err = r.open(ctx, r.conn, opening); err == nil {
		r.opened = first.Stream
		first.opens = false
	}
	return err
}

// oneTransaction returns how many of the first chunks are written together: those of one session and stream, up to a
// size. That is at least one, since no chunk has more than ChunkEntries.
func oneTransaction(chunks []buffered) int {
	entries := 0
	for i := range chunks {
		c := &chunks[i]
		if i > 0 && (c.opens || c.Stream != chunks[0].Stream) {
			return i
		}
		entries += c.Len()
		if entries > 2*ChunkEntries || i == segmentChunks {
			return i
		}
	}
	return len(chunks)
}

// latestIn returns the receipt with the highest sequence up to a limit, among those of the first chunk's stream. It
// returns the zero Entry if there is none.
func latestIn(chunks []buffered, limit uint64) (latest Entry) {
	for i := range chunks {
		if chunks[i].First > limit || chunks[i].Stream != chunks[0].Stream {
			continue
		}
		for e := range chunks[i].Entries() {
			if latest.Sequence < e.Sequence && e.Sequence <= limit {
				latest = e
			}
		}
	}
	return latest
}

// connect makes sure that there is a connection. It replaces one from before the leader's present session, and one that
// was not used for idleAfter.
func (r *Recorder) connect(ctx context.Context) error {
	if r.newSession.Swap(false) || time.Since(r.used) > idleAfter { // after a stall the idle timeout may have struck
		r.disconnect(ctx)
	}
	r.used = time.Now()
	if r.conn != nil {
		return nil
	}
	timeout := cmp.Or(limits.Of(ctx).Receipts, writeTimeout)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	config, err := r.database(ctx)
	if err != nil {
		return err
	}
	// A frozen relay's transaction would block the creation of a slot, and its session a smart shutdown.
	config = config.Copy()
	pgtext.SetOnConnect(&config.Config,
		pgtext.SetTimeout("idle_in_transaction_session_timeout", timeout)+pgtext.SetTimeout("idle_session_timeout", timeout))
	r.conn, err = pgx.ConnectConfig(ctx, config)
	return err
}

func (r *Recorder) disconnect(ctx context.Context) {
	if r.conn != nil {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_ = r.conn.Close(ctx) // nothing is in flight
		r.conn = nil
		r.server = history.Server{}
	}
}
