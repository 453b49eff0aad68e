package ledger

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/state"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

const (
	writeEvery   = 200 * time.Millisecond
	holdMost     = 2 * time.Second // for which a write holds back a confirmation
	writeTimeout = 5 * time.Second
	retryEvery   = time.Second
	persistent   = 30              // failures in a row, which a restart of PostgreSQL does not explain
	idleAfter    = 2 * time.Second // an open connection would block a smart shutdown of PostgreSQL
	mostBuffered = 1 << 17         // receipts; further ones are dropped, and a comparison reads the stream in their place
)

// Recorder writes a publisher's receipts in the background. It is safe for concurrent use.
type Recorder struct {
	Repair bool // the publisher is a repair; set it before the first receipt

	slot     string
	database func(context.Context) (*pgx.ConnConfig, error)
	open     Open
	work     chan struct{}

	// These belong to the goroutine of Start.
	conn   *pgx.Conn
	used   time.Time // when the last write began
	opened StreamID
	fork   source // where the timeline of conn's server begins

	added, released atomic.Uint64
	off, failing    atomic.Bool
	newSession      atomic.Bool // conn may lead to a former primary

	mu       sync.Mutex
	stream   stream.State // of the newest receipt
	timeline string
	chunks   []Chunk
	buffered int
	wake     func()
}

// Open prepares the ledger for the receipts of a stream from a sequence on.
type Open func(ctx context.Context, conn *pgx.Conn, of stream.State, first uint64) error

// NewRecorder returns a recorder that buffers receipts until it is started.
func NewRecorder(slot string, database func(context.Context) (*pgx.ConnConfig, error), open Open) *Recorder {
	return &Recorder{slot: slot, database: database, open: open, work: make(chan struct{}, 1), wake: func() {}}
}

// Enable sets whether receipts are kept. They are from the start, until the state proves unavailable.
func (r *Recorder) Enable(on bool) { r.off.Store(!on) }

// Stored takes the receipt of an event. It does not block.
func (r *Recorder) Stored(ev *outbox.Event, in *stream.State, sequence uint64) {
	if r.off.Load() {
		return
	}
	id, e := IDOf(in.Created), Entry{
		Key: stream.KeyOf(ev.ID), Kind: Receipt, Sequence: sequence, Committed: ev.CommitTime.UnixMicro(),
		Content: ContentOf(ev.Subject, ev.Payload), Stamp: ev.Stamp(), Repair: r.Repair,
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.buffered >= mostBuffered {
		return
	}
	last := len(r.chunks) - 1
	if last < 0 || r.chunks[last].Stream != id || r.chunks[last].Last >= sequence || r.chunks[last].Len() == ChunkEntries ||
		r.chunks[last].last.timeline != r.timeline {
		r.chunks, last = append(r.chunks, Chunk{Stream: id, Acked: true, Range: Range{First: sequence}}), last+1
		r.stream = *in
		r.signal()
	}
	r.chunks[last].Add(e)
	r.chunks[last].Last, r.chunks[last].last = sequence, source{r.timeline, ev.Position.CommitLSN}
	r.buffered++
	r.added.Add(1)
}

func (r *Recorder) signal() {
	select {
	case r.work <- struct{}{}:
	default:
	}
}

// Progress returns the number of receipts that were taken, and how many of them no longer hold back a confirmation: they
// are written, or the ledger is failing.
func (r *Recorder) Progress() (taken, released uint64) {
	if taken = r.added.Load(); r.failing.Load() {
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
}

// Start writes receipts until stop is called, which writes the rest.
func (r *Recorder) Start(ctx context.Context, log *slog.Logger) (stop func()) {
	ctx, stopped := context.WithoutCancel(ctx), make(chan struct{}) // a publisher still stores events while it drains
	var owner sync.WaitGroup
	owner.Go(func() {
		defer r.disconnect(ctx)
		for running, failures := true, 0; running; {
			running = r.awaitWork(ctx, stopped)
			pause := retryEvery
			if err := r.flush(ctx); err == nil {
				pause, failures = writeEvery, 0
			} else if failures++; failures == persistent {
				log.Warn("receipts cannot be written, trying again", "code", finding.AuditUnavailable, "reason", err)
			}
			select {
			case <-stopped:
			case <-time.After(pause):
			}
		}
	})
	return func() {
		close(stopped)
		owner.Wait()
	}
}

func (r *Recorder) awaitWork(ctx context.Context, stopped <-chan struct{}) (running bool) {
	for idle := time.After(idleAfter); ; {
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

// flush writes the buffer. After an ambiguous failure chunks can be written twice, which changes no verdict.
func (r *Recorder) flush(ctx context.Context) (err error) {
	r.mu.Lock()
	in, chunks, n, taken := r.stream, r.chunks, r.buffered, r.added.Load()
	r.chunks = nil
	r.mu.Unlock()
	if n > 0 && !r.off.Load() {
		slow := time.AfterFunc(holdMost, func() { r.release(taken, true) })
		err = r.write(ctx, in, chunks)
		slow.Stop()
	}
	if errors.Is(err, state.ErrUnavailable) {
		r.opened, err = 0, nil
		r.off.Store(true)
	}
	defer r.release(taken, err != nil)
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		r.buffered -= n
	} else {
		r.chunks = append(chunks, r.chunks...)
		r.signal()
	}
	return err
}

func (r *Recorder) release(taken uint64, failing bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.released.Store(max(r.released.Load(), taken))
	r.failing.Store(failing)
	r.wake()
}

func (r *Recorder) write(ctx context.Context, in stream.State, chunks []Chunk) (err error) {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	if r.newSession.Swap(false) || time.Since(r.used) > writeTimeout-time.Second { // after a stall the idle timeout may have struck
		r.disconnect(ctx)
	}
	r.used = time.Now()
	if r.conn == nil {
		config, err := r.database(ctx)
		if err != nil {
			return err
		}
		// A frozen relay's transaction would block the creation of a slot, and its session a smart shutdown.
		config = config.Copy()
		limit := strconv.FormatInt(writeTimeout.Milliseconds(), 10)
		config.RuntimeParams["idle_in_transaction_session_timeout"], config.RuntimeParams["idle_session_timeout"] = limit, limit
		if r.conn, err = pgx.ConnectConfig(ctx, config); err != nil {
			return err
		}
	}
	if r.opened != IDOf(in.Created) {
		err = r.open(ctx, r.conn, in, chunks[0].First)
	}
	if err == nil {
		chunks, err = r.surviving(ctx, chunks)
	}
	if err == nil {
		r.opened = IDOf(in.Created)
		err = state.Write(ctx, r.conn, func(pgx.Tx) error { return Ledger{r.conn, r.slot}.Append(ctx, chunks...) })
	}
	if err != nil {
		r.disconnect(ctx)
	}
	return err
}

func (r *Recorder) disconnect(ctx context.Context) {
	if r.conn != nil {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_ = r.conn.Close(ctx) // nothing is in flight
		r.conn, r.fork = nil, source{}
	}
}
