package main

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/test/truth"
)

// message is a message of the stream.
type message struct {
	seq     uint64
	id      string
	at      time.Time // when JetStream took it, before the ack
	foreign bool      // published by chaos, not by a relay
}

// sample is the confirmed LSN at one moment, and the end of the stream right after it.
type sample struct {
	confirmed pglogrepl.LSN
	last      uint64 // sequence of the last message
	forgets   int64  // number of stops so far after which PostgreSQL may have forgotten confirmations
	at        time.Time
}

// result is the outcome of a run, and the object that --json prints.
type result struct {
	Seed           uint64         `json:"seed"`
	Seconds        float64        `json:"seconds"`
	Committed      int            `json:"committed"`
	Stored         int            `json:"stored"`
	Lost           int            `json:"lost"`            // events that committed and are not in the stream
	Doubled        int            `json:"doubled"`         // messages whose event is in the stream already
	Reordered      int            `json:"reordered"`       // messages behind an event that committed later
	Phantoms       int            `json:"phantoms"`        // messages without a committed event
	Foreign        int            `json:"foreign"`         // messages that chaos has published itself
	ConfirmedEarly int            `json:"confirmed_early"` // LSNs that were confirmed before all events below were stored
	Holes          int            `json:"holes"`           // places where the stream lacks messages
	Crashes        int            `json:"crashes"`         // panics, data races and broken order in the relays' logs
	ConfirmedBack  int            `json:"confirmed_back"`  // times that the confirmed LSN moved back without a reason
	Failures       int            `json:"failures"`        // time limits that passed, and relays that ended by themselves
	Faults         map[string]int `json:"faults"`
	LongestStall   float64        `json:"longest_stall_seconds"` // with pending events, and without a stored one

	// LongestOwnStall leaves out the time in which a server did not answer chaos either.
	LongestOwnStall float64 `json:"longest_own_stall_seconds"`

	// Memory and goroutines of the larger relay: early in the run, at the peak, and late in the run. See took.
	RSSBegin        float64 `json:"relay_rss_begin_mib"`
	RSSPeak         float64 `json:"relay_rss_peak_mib"`
	RSSEnd          float64 `json:"relay_rss_end_mib"`
	GoroutinesBegin float64 `json:"relay_goroutines_begin"`
	GoroutinesPeak  float64 `json:"relay_goroutines_peak"`
	GoroutinesEnd   float64 `json:"relay_goroutines_end"`

	Routine *routineResult `json:"routine,omitempty"`

	again  bool      // the stream was purged: events that are stored twice are excused
	wrong  []finding // the first ones of each kind
	logs   []string
	began  time.Time
	struck []struck
}

// balance compares the stream with the committed events. An event that was stored too late is excused if a relay has
// reported the later event that was stored before it.
func (r *result) balance(record []truth.Commit, stream []message, reported map[string]bool) {
	r.Committed, r.Stored = len(record), len(stream)
	stream = slices.DeleteFunc(slices.Clone(stream), func(m message) bool { return m.foreign })
	r.Foreign = r.Stored - len(stream)
	committed, stored := make([]string, len(record)), make([]string, len(stream))
	for i, c := range record {
		committed[i] = c.ID
	}
	for i, m := range stream {
		stored[i] = m.id
	}
	for _, f := range truth.Compare(committed, stored) {
		if f.Kind == truth.Lost {
			r.find(&r.Lost, record[f.Commit].At, "lost: %s (commit %s)", f.ID, record[f.Commit].End)
			continue
		}
		switch m := stream[f.Message]; {
		case f.Kind == truth.Phantom:
			r.find(&r.Phantoms, m.at, "phantom: %s at sequence %d never committed", m.id, m.seq)
		case f.Kind == truth.Duplicate && r.again:
			r.Doubled++
		case f.Kind == truth.Duplicate:
			r.find(&r.Doubled, m.at, "doubled: %s at sequence %d is at %d already", m.id, m.seq, stream[f.Other].seq)
		case reported[committed[f.Other]]:
			r.Reordered++ // a foreign writer can cause this
		default:
			r.find(&r.Reordered, m.at, "reordered: %s (commit %s) at sequence %d is behind %s (commit %s)",
				m.id, record[f.Commit].End, m.seq, committed[f.Other], record[f.Other].End)
		}
	}
}

// early looks for samples in which an LSN was confirmed before all events below it were stored.
func (r *result) early(record []truth.Commit, stream []message, samples []sample) {
	stored := make(map[string]uint64, len(stream))
	for _, m := range slices.Backward(stream) {
		stored[m.id] = m.seq
	}
	// needed[i] is the last sequence of the first i events: the stream must reach it before they may be confirmed.
	needed := make([]uint64, len(record)+1)
	for i, c := range record {
		seq, ok := stored[c.ID]
		if !ok {
			seq = ^uint64(0)
		}
		needed[i+1] = max(needed[i], seq)
	}
	for _, s := range samples {
		n, _ := slices.BinarySearchFunc(record, s.confirmed, func(c truth.Commit, lsn pglogrepl.LSN) int {
			if c.End <= lsn {
				return -1
			}
			return 1
		})
		if needed[n] > s.last {
			r.find(&r.ConfirmedEarly, s.at, "confirmed early: %s, while the stream ended at %d and needed %d",
				s.confirmed, s.last, needed[n])
		}
	}
}

func (r *result) tell(w io.Writer) {
	total, played := tellCounts(w, r.Faults), "faults"
	if r.Routine != nil {
		played = "tasks"
		defer r.Routine.tell(w)
	}
	_, _ = fmt.Fprintf(w, "\nseed %d, %.0f s, %d %s: committed %d, stored %d, lost %d, doubled %d, reordered %d, phantoms %d, "+
		"confirmed early %d, confirmed back %d, foreign %d\n"+
		"longest time with pending events and nothing stored: %.1f s; %.1f s while both servers answered\n"+
		"the larger relay early, at its peak, and late: %.0f, %.0f, %.0f MiB; %.0f, %.0f, %.0f goroutines\n",
		r.Seed, r.Seconds, total, played, r.Committed, r.Stored, r.Lost, r.Doubled, r.Reordered, r.Phantoms,
		r.ConfirmedEarly, r.ConfirmedBack, r.Foreign,
		r.LongestStall, r.LongestOwnStall, r.RSSBegin, r.RSSPeak, r.RSSEnd, r.GoroutinesBegin, r.GoroutinesPeak, r.GoroutinesEnd)
}

func tellCounts(w io.Writer, counts map[string]int) (total int) {
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		total += counts[name]
		_, _ = fmt.Fprintf(w, "%5d  %s\n", counts[name], name)
	}
	return total
}

// watcher takes samples until it is stopped.
type watcher struct {
	samples []sample
	used    []usage
	all     sync.WaitGroup
	cancel  context.CancelFunc
}

const (
	sampleEvery = 100 * time.Millisecond
	sampleLimit = 600 * time.Millisecond // for the request to JetStream
)

func (w *world) watch(ctx context.Context, every time.Duration) *watcher {
	ctx, cancel := context.WithCancel(ctx)
	x := &watcher{cancel: cancel}
	x.all.Go(func() {
		for sleep(ctx, usageEvery) {
			x.measure(ctx, w)
		}
	})
	x.all.Go(func() {
		for sleep(ctx, every) {
			forgets := w.forgets.Load()
			confirmed, _, err := w.confirmed(ctx)
			if err != nil || w.forgets.Load() != forgets {
				continue // PostgreSQL is unreachable, or the LSN may be from either side of a stop
			}
			// NATS may be unreachable, too: then there is no sample.
			_ = w.withStreamWithin(ctx, sampleLimit, func(_ context.Context, _ jetstream.JetStream, stream jetstream.Stream) error {
				x.samples = append(x.samples, sample{confirmed, stream.CachedInfo().State.LastSeq, forgets, time.Now()})
				return nil
			})
		}
	})
	return x
}

// measure samples the relays' usage, and reports whether one of them has answered.
func (x *watcher) measure(ctx context.Context, w *world) bool {
	u := w.usage(ctx)
	answered := u.goroutines > 0
	if answered {
		x.used = append(x.used, u)
	}
	return answered
}

func (x *watcher) stop() *watcher {
	x.cancel()
	x.all.Wait()
	return x
}
