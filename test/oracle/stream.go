package main

import (
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// changeLimits sets one tight limit, or none.
func (r *round) changeLimits() {
	cfg := r.streamInfo().Config
	// Limits never return to earlier values: what they removed in between could not be told from a purge.
	jitter := time.Duration(r.rand.Int64N(int64(window)))
	cfg.MaxMsgs, cfg.MaxBytes, cfg.MaxAge = -1, -1, time.Hour+jitter
	switch r.rand.IntN(4) {
	case 0:
		cfg.MaxMsgs = 1 + r.rand.Int64N(8)
	case 1:
		cfg.MaxBytes = 2000 + r.rand.Int64N(2000)
	case 2:
		cfg.MaxAge = 2*window + jitter
	}
	r.logf("max_msgs %d, max_bytes %d, max_age %s", cfg.MaxMsgs, cfg.MaxBytes, cfg.MaxAge)
	get(r.js.UpdateStream(r.ctx, cfg))
	r.awaitExpiry()
}

// awaitExpiry waits until a stream with a short max_age is empty.
func (r *round) awaitExpiry() {
	r.await("the messages expire", func() bool {
		info := r.streamInfo()
		return info.Config.MaxAge == 0 || info.Config.MaxAge >= time.Hour || info.State.Msgs == 0
	})
}

// consume acknowledges most messages, which removes them from a work queue or an interest stream.
func (r *round) consume() {
	batch := get(get(r.stream.Consumer(r.ctx, "worker")).FetchNoWait(100))
	for m := range batch.Messages() {
		if !r.oneIn(5) {
			must(m.DoubleAck(r.ctx))
		}
	}
	must(batch.Error())
}

// purge removes the older half of the messages, or all.
func (r *round) purge() {
	if s := r.streamInfo().State; s.Msgs > 0 {
		last := pick(r, s.LastSeq, (s.FirstSeq+s.LastSeq)/2)
		must(r.stream.Purge(r.ctx, jetstream.WithPurgeSequence(last+1)))
		r.removed(s.FirstSeq, last)
	}
}

func (r *round) deleteMessage() {
	s := r.streamInfo().State
	if s.Msgs == 0 {
		return
	}
	seq := s.FirstSeq + r.rand.Uint64N(s.LastSeq-s.FirstSeq+1)
	if err := r.stream.DeleteMsg(r.ctx, seq); err != nil { // it may be gone already
		r.logf("message %d: %v", seq, err)
		return
	}
	r.removed(seq, seq)
}
