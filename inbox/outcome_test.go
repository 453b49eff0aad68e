package inbox

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// noRedelivery keeps a slow machine from causing deliveries that a test does not expect.
func noRedelivery(c *jetstream.ConsumerConfig) { c.AckWait, c.PinnedTTL = time.Hour, time.Hour }

func TestObserve(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	for _, batch := range []int{1, 10} {
		t.Run(fmt.Sprint("batch of ", batch), func(t *testing.T) {
			t.Parallel()
			m := openConsumerWorld(t, noRedelivery)
			if _, err := m.pool.Exec(t.Context(), claim, m.name, "seen"); err != nil {
				t.Fatal(err)
			}
			for _, id := range []string{"good", "permanent", "failing", "seen", "last"} {
				m.publish(id, "a", 0)
			}
			var mu sync.Mutex
			got := map[string][]Outcome{}
			failures := map[string]error{"permanent": ErrPermanent, "failing": errors.New("out of stock")}
			r := m.start(Config{
				Batch: batch, Attempts: 3,
				Handle: func(_ context.Context, _ pgx.Tx, msg Message) error { return failures[msg.ID] },
				Observe: func(msg Message, outcome Outcome) {
					mu.Lock()
					defer mu.Unlock()
					got[msg.ID] = append(got[msg.ID], outcome)
				},
			})
			m.settled()
			err := r.stop()
			want := map[string][]Outcome{
				"good": {Handled}, "permanent": {DeadLettered}, "failing": {Failed, Failed, DeadLettered}, "seen": {Duplicate}, "last": {Handled},
			}
			if diff := cmp.Diff(want, got); diff != "" || err != nil {
				t.Error(diff, err)
			}
		})
	}
}
