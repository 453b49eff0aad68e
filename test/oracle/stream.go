package main

import (
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/setups"
)

// broker is a round's NATS server, and the oracle's connection to it.
type broker struct {
	server     *sandbox.NATS
	store      string
	js         jetstream.JetStream
	stream     jetstream.Stream
	subscriber *nats.Subscription

	removes    bool      // the stream has had rules by which it removes messages
	wideWindow bool      // the duplicate window is as long as in production
	narrowAt   time.Time // when the operator shortens it again; zero: not yet decided
}

func (r *round) createStream() {
	site := get(sandbox.NewSite(r.ctx))
	r.closers, r.store = append(r.closers, site.Close), filepath.Join(site.Dir, "store")
	r.server = get(sandbox.StartNATS(r.ctx, sandbox.NATSConfig{StoreDir: r.store}))
	r.closers = append(r.closers, r.server.Close)
	r.subscribe()
	cfg := r.setup.StreamConfig(window, 3*window+time.Duration(r.rand.Int64N(int64(time.Second))))
	cfg.AllowBatchPublish = r.oneIn(2)
	r.logf("stream: %s, max_age %s, batches %t", cfg.Retention, cfg.MaxAge, cfg.AllowBatchPublish)
	r.stream = get(r.js.CreateStream(r.ctx, cfg))
	get(r.stream.CreateConsumer(r.ctx, jetstream.ConsumerConfig{Durable: "worker"}))
	r.removes = r.setup.Has(setups.ShortMaxAge, setups.WorkQueue, setups.Interest)
	if r.setup.Has(setups.Limits) && r.oneIn(3) {
		r.changeLimits()
	}
}

func (r *round) subscribe() {
	nc := get(nats.Connect(r.server.URL(), nats.Timeout(patience), nats.NoReconnect()))
	r.closers = append(r.closers, func() error { nc.Close(); return nil })
	r.js, r.subscriber = get(jetstream.New(nc, jetstream.WithDefaultTimeout(patience))), get(nc.SubscribeSync("stored.>"))
}

// copyStore copies JetStream's files, and returns a function that puts the copy back. No relay may publish meanwhile.
func (r *round) copyStore() (putBack func()) {
	stopped := func(do func() error) {
		r.server.Stop()
		must(do())
		must(r.server.Start(r.ctx))
		r.subscribe()
		r.stream = get(r.js.Stream(r.ctx, "OUTBOX"))
	}
	older := r.store + ".older"
	stopped(func() error { return os.CopyFS(older, os.DirFS(r.store)) })
	r.logf("the store is copied at message %d", len(r.messages))
	return func() { stopped(func() error { return errors.Join(os.RemoveAll(r.store), os.Rename(older, r.store)) }) }
}

func (r *round) streamInfo() *jetstream.StreamInfo { return get(r.stream.Info(r.ctx)) }

func (r *round) streamHas(seq uint64) bool {
	_, err := r.stream.GetMsg(r.ctx, seq)
	if errors.Is(err, jetstream.ErrMsgNotFound) {
		return false
	}
	must(err)
	return true
}

// writeForeign publishes messages of another application, if the stream is shared.
func (r *round) writeForeign(count int) {
	if !r.setup.Has(setups.Shared) {
		return
	}
	r.logf("%d foreign messages", count)
	for range count {
		get(r.js.Publish(r.ctx, setups.ForeignSubject, []byte("foreign")))
	}
}

// widenWindow makes JetStream remember ids across a rollback of PostgreSQL. At other times the window is too short to
// hide a resend.
func (r *round) widenWindow() {
	if cfg := r.streamInfo().Config; !shortLived(cfg) {
		r.setWindow(2 * time.Minute)
		r.wideWindow, r.narrowAt = true, time.Time{}
	}
}

// narrowWindowSoon ends the wait of a repair for the wide window, as docs/repair.md advises, unless it ends by itself.
func (r *round) narrowWindowSoon() { r.narrowAt = time.Now().Add(sandbox.Stretch(3 * time.Second)) }

func (r *round) narrowWindowIfDue() {
	if !r.narrowAt.IsZero() && time.Now().After(r.narrowAt) {
		r.narrowWindow()
	}
}

func (r *round) narrowWindow() {
	if r.wideWindow {
		r.setWindow(window)
		r.wideWindow = false
	}
}

func (r *round) setWindow(d time.Duration) {
	cfg := r.streamInfo().Config
	cfg.Duplicates = d
	r.logf("duplicate window %s", d)
	get(r.js.UpdateStream(r.ctx, cfg))
}

func shortLived(cfg jetstream.StreamConfig) bool { return cfg.MaxAge > 0 && cfg.MaxAge < time.Hour }

// limited reports whether a limit of the stream is tight now.
func (r *round) limited() bool {
	cfg := r.streamInfo().Config
	return shortLived(cfg) || cfg.MaxMsgs > 0 || cfg.MaxBytes > 0
}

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
	r.removes = true
	r.awaitExpiry()
}

// awaitExpiry waits until a stream with a short max_age is empty.
func (r *round) awaitExpiry() {
	r.await("the messages expire", func() bool {
		info := r.streamInfo()
		return !shortLived(info.Config) || info.State.Msgs == 0
	})
}

// consume acknowledges most messages, which removes them from a work queue or an interest stream.
func (r *round) consume() {
	r.logf("the consumer acks")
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
		r.noteRemoval(s.FirstSeq, last)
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
	r.noteRemoval(seq, seq)
}
