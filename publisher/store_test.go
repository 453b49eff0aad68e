package publisher

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

// A repair stores its events although a relay never leaves it a moment between a look at the stream and the next message.
func TestStoreBesideABusyRelay(t *testing.T) {
	eachMode(t, nil, func(t *testing.T, d *driver) {
		ctx, cancel := context.WithTimeout(t.Context(), sandbox.Stretch(time.Minute))
		defer cancel()
		busy, stop := context.WithCancel(ctx)
		var writers sync.WaitGroup
		defer writers.Wait()
		defer stop()
		for w := range 8 {
			writers.Go(func() {
				for i := 1; busy.Err() == nil; i++ {
					m := nats.NewMsg("s.b")
					m.Header.Set(outbox.HeaderMsgID, uuidOf(w*1_000_000+1000+i))
					m.Header.Set(outbox.HeaderPosition, outbox.FormatPosition(testOrigin, outbox.Position{CommitLSN: 9}))
					if _, err := d.js.PublishMsg(busy, m); err != nil && busy.Err() == nil {
						t.Error(err)
					}
				}
			})
		}
		const events = 20
		next := 0
		err := d.p.Store(ctx, Supply{
			Origin: outbox.Origin{Slot: testOrigin.Slot + outbox.RepairSuffix, System: testOrigin.System}, Before: 8,
			Next: func(_ context.Context, ev *outbox.Event) (bool, error) {
				next++
				*ev = event(uuidOf(next), 0)
				return next <= events, nil
			},
			Passed: func(p *outbox.PoisonError) { t.Error(p) },
			Paused: func(reason string) { t.Log(reason) },
		})
		if err != nil {
			t.Fatalf("%d events are stored, want %d: %v", d.p.Stored(), events, err)
		}
		stop()
		writers.Wait()
		seen := map[string]int{}
		for _, id := range d.ids() {
			seen[id]++
		}
		for i := range events {
			if n := seen[uuidOf(i+1)]; n != 1 {
				t.Errorf("event %d is in the stream %d times", i+1, n)
			}
		}
	})
}
