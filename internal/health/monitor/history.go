package monitor

import (
	"sync"
	"time"

	"github.com/relay/relay/pump"
	"github.com/relay/relay/slot"
)

// The history covers a quarter of an hour: one sample every 5 s, 181 in all, about 30 KB.
const (
	sampleEvery = 5 * time.Second
	historySpan = 15 * time.Minute
	maxSamples  = int(historySpan/sampleEvery) + 1
)

// sample is the relay at one moment. Unknown is null.
type sample struct {
	At          time.Time  `json:"at"`
	State       pump.State `json:"state"`                // as in /status
	Paused      bool       `json:"paused"`               // relay could not deliver
	Rate        *float64   `json:"events_per_second"`    // stored since the sample before
	LagSeconds  *float64   `json:"lag_seconds"`          // as in /status
	Events      *int       `json:"events"`               // pending, in memory; null while it does not lead
	LatencyMean *float64   `json:"latency_mean_seconds"` // commit to ack, over the batches of acks since the previous sample
	LatencyMax  *float64   `json:"latency_max_seconds"`  // the longest of those
	Retained    *int64     `json:"retained_bytes"`       // WAL that the slot retains
	Safe        *int64     `json:"safe_bytes"`           // safe_wal_size; null without a limit

	stored uint64  // events stored or found in the stream so far; the next sample derives its rate from it
	look   WALLook // for the rates of WAL
}

// history has the samples for the charts of the page. It is safe for concurrent use.
type history struct {
	mu      sync.Mutex
	samples []sample  // oldest first
	latency latencies // since the newest sample; add resets it
}

// latencies sums up the observations since the last sample.
type latencies struct {
	n        int
	sum, max time.Duration
}

// observe is for pump.Config.Observe.
func (h *history) observe(d time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.latency.n++
	h.latency.sum += d
	h.latency.max = max(h.latency.max, d)
}

// sampleOf returns the sample of a status, for the charts. The rate and the latencies stay nil: history.add fills them
// in.
func sampleOf(s pump.Status, now time.Time) sample {
	next := sample{At: now, State: s.State, Paused: s.WaitingFor != "", stored: s.Counts.Published + s.Counts.Skipped}
	if s.Leading() {
		next.Events = &s.Events
	}
	if lag, known := s.Lag(now); known {
		next.LagSeconds = new(lag.Seconds())
	}
	if s.Slot != nil {
		next.Retained = s.Slot.RetainedBytes
		next.Safe = s.Slot.SafeWALBytes
		next.look = WALLook{At: s.SlotAt.UTC(), Safe: s.Slot.SafeWALBytes}
		// The status lacks the end of the WAL, but that is the confirmed LSN plus the unconfirmed bytes.
		if confirmed, behind := s.Slot.ConfirmedFlushLSN, s.Slot.UnconfirmedBytes; confirmed != nil && behind != nil {
			next.look.FlushLSN = new(slot.JSONLSN(int64(*confirmed) + *behind))
		}
	}
	return next
}

// add appends a sample of the status, with the rate and the latencies since the previous sample. A full history drops
// its oldest sample.
func (h *history) add(s pump.Status, now time.Time) {
	next := sampleOf(s, now)
	h.mu.Lock()
	defer h.mu.Unlock()
	if n := len(h.samples); n > 0 {
		before := h.samples[n-1]
		if elapsed := now.Sub(before.At).Seconds(); elapsed > 0 && next.stored >= before.stored {
			next.Rate = new(float64(next.stored-before.stored) / elapsed)
		}
		if n == maxSamples {
			h.samples = append(h.samples[:0], h.samples[1:]...)
		}
	}
	if l := h.latency; l.n > 0 {
		next.LatencyMean = new((l.sum / time.Duration(l.n)).Seconds())
		next.LatencyMax = new(l.max.Seconds())
		h.latency = latencies{}
	}
	h.samples = append(h.samples, next)
}

// looks returns the samples' looks at the WAL, oldest first.
func (h *history) looks() (all []WALLook) {
	for _, s := range h.all() {
		all = append(all, s.look)
	}
	return all
}

// all returns a copy of the samples, oldest first.
func (h *history) all() []sample {
	h.mu.Lock()
	defer h.mu.Unlock()
	return append([]sample{}, h.samples...)
}
