package harness

import (
	"context"
	"fmt"
	"slices"
	"sort"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/outbox"
)

// sampling is the time between two samples of a Watch.
const sampling = 20 * time.Millisecond

// Watch samples the slot and the stream during a test: the confirmed LSN, the holder of the slot, the end of the
// stream. Stop ends the samples and checks them. It is safe for concurrent use.
type Watch struct {
	w      *World
	conn   *pgx.Conn
	cancel context.CancelFunc
	done   sync.WaitGroup

	reading sync.Mutex // held from a query of the slot until its holder is noted, so that pids stays in order

	mu      sync.Mutex
	samples []sample
	pids    []int32 // processes that have held the slot, in order
	faults  []string
	limit   pglogrepl.LSN // see Limit; 0: no limit
}

// sample has a confirmed LSN, and the stream's last sequence right after that LSN was read. All events below the LSN
// must be in the stream by then.
type sample struct {
	confirmed pglogrepl.LSN
	sequence  uint64 // 0: the stream was unreachable
}

// Watch starts a Watch. Use it as: watch := w.Watch(); defer watch.Stop().
func (w *World) Watch() *Watch {
	w.t.Helper()
	conn, err := pgx.Connect(w.t.Context(), w.Database)
	if err != nil {
		w.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(w.t.Context())
	x := &Watch{w: w, conn: conn, cancel: cancel}
	w.watch = x
	x.done.Go(func() {
		tick := time.NewTicker(sampling)
		defer tick.Stop()
		for ctx.Err() == nil {
			x.look(ctx)
			select {
			case <-tick.C:
			case <-ctx.Done():
			}
		}
	})
	return x
}

// readSlot notes the slot's holder, and returns its confirmed LSN. That is nil if there is no slot, or it has none yet.
func (x *Watch) readSlot(ctx context.Context, conn *pgx.Conn) (confirmed *string) {
	x.reading.Lock()
	defer x.reading.Unlock()
	var pid *int32
	err := conn.QueryRow(ctx, `SELECT confirmed_flush_lsn::text, active_pid FROM pg_replication_slots WHERE slot_name = $1`,
		x.w.Slot).Scan(&confirmed, &pid)
	if err != nil || confirmed == nil {
		return nil
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if pid != nil && (len(x.pids) == 0 || x.pids[len(x.pids)-1] != *pid) {
		x.pids = append(x.pids, *pid)
	}
	return confirmed
}

func (x *Watch) look(ctx context.Context) {
	text := x.readSlot(ctx, x.conn)
	if text == nil {
		return
	}
	lsn, err := pglogrepl.ParseLSN(*text)
	if err != nil {
		return
	}
	s := sample{confirmed: lsn}
	moved := len(x.samples) == 0 || x.samples[len(x.samples)-1].confirmed != lsn // only this goroutine appends
	if moved {
		s.sequence = x.lastSequence(ctx)
	}

	x.mu.Lock()
	defer x.mu.Unlock()
	if n := len(x.samples); n > 0 && lsn < x.samples[n-1].confirmed {
		x.faults = append(x.faults, fmt.Sprintf("the confirmed LSN went back from %s to %s", x.samples[n-1].confirmed, lsn))
	}
	if x.limit != 0 && lsn >= x.limit {
		x.faults = append(x.faults, fmt.Sprintf("%s is confirmed, although nothing from %s on may be", lsn, x.limit))
	}
	if moved {
		x.samples = append(x.samples, s)
	}
}

func (x *Watch) lastSequence(ctx context.Context) uint64 {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	stream, err := x.w.JS.Stream(ctx, x.w.StreamName)
	if err != nil {
		return 0
	}
	return stream.CachedInfo().State.LastSeq
}

// Limit sets an LSN: neither this LSN nor any higher one may be confirmed from now on. 0 lifts the limit.
func (x *Watch) Limit(lsn pglogrepl.LSN) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.limit = lsn
}

// Holders returns the process ids of the walsenders that have held the slot, in order.
func (x *Watch) Holders() []int32 {
	x.mu.Lock()
	defer x.mu.Unlock()
	return slices.Clone(x.pids)
}

// Confirmed returns the sampled LSNs in order, without repetitions.
func (x *Watch) Confirmed() []pglogrepl.LSN {
	x.mu.Lock()
	defer x.mu.Unlock()
	lsns := make([]pglogrepl.LSN, len(x.samples))
	for i, s := range x.samples {
		lsns[i] = s.confirmed
	}
	return lsns
}

// Stop ends the watch. It fails the test if the confirmed LSN ever moved back, reached a limit, or covered an event
// that was not in the stream. It can be called more than once; only the first call checks.
func (x *Watch) Stop() {
	x.w.t.Helper()
	if x.end() && !x.w.t.Failed() {
		x.judge(x.w.Messages())
	}
}

// StopWith is like Stop, for a stream that has lost some of its messages: the caller has read them before.
func (x *Watch) StopWith(messages []Message) {
	x.w.t.Helper()
	if x.end() {
		x.judge(messages)
	}
}

// end ends the samples. It returns true only for the first call.
func (x *Watch) end() bool {
	x.cancel()
	x.done.Wait()
	if x.conn == nil {
		return false
	}
	_ = x.conn.Close(context.WithoutCancel(x.w.t.Context()))
	x.conn = nil
	x.w.watch = nil
	return true
}

func (x *Watch) judge(messages []Message) {
	x.w.t.Helper()
	faults := x.faults
	for _, m := range messages {
		_, position, err := outbox.ParsePosition(m.Position)
		if err != nil {
			continue // not from a relay
		}
		first := sort.Search(len(x.samples), func(i int) bool { return position.CommitLSN < x.samples[i].confirmed })
		for _, s := range x.samples[first:min(first+1, len(x.samples))] {
			if s.sequence != 0 && m.Sequence > s.sequence {
				faults = append(faults, fmt.Sprintf(
					"%s was confirmed while the stream ended at %d: event %s (sequence %d, position %s) was not stored yet",
					s.confirmed, s.sequence, m.ID, m.Sequence, m.Position))
			}
		}
	}
	if len(faults) > 0 {
		x.w.t.Errorf("%d faults:\n%s", len(faults), strings.Join(faults[:min(len(faults), 5)], "\n"))
	}
}
