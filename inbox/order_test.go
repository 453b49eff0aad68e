package inbox

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// Aggregates are handled at the same time, and the events of one aggregate in their order, whatever fails: handlers that
// fail and panic, commits that fail, connections that are cut.
func TestRunOrder(t *testing.T) {
	t.Parallel()
	for _, batch := range []int{1, 20} {
		t.Run(fmt.Sprint("batch ", batch), func(t *testing.T) {
			t.Parallel()
			m := openConsumerWorld(t)
			const events, aggregates = 300, 7
			m.publishMany(events, aggregates)
			if _, err := m.pool.Exec(t.Context(), `CREATE TABLE sold (n int UNIQUE DEFERRABLE INITIALLY DEFERRED)`); err != nil {
				t.Fatal(err)
			}
			var mu sync.Mutex
			busy, most, tries := 0, 0, map[string]int{}
			m.start(Config{Batch: batch, Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
				mu.Lock()
				busy++
				most = max(most, busy)
				tries[msg.ID]++
				try := tries[msg.ID]
				mu.Unlock()
				defer func() {
					mu.Lock()
					defer mu.Unlock()
					busy--
				}()
				if err := effect(ctx, tx, msg); err != nil {
					return err
				}
				if try > 2 {
					return nil
				}
				switch sandbox.Random(t).IntN(12) {
				case 0:
					return errors.New("out of stock")
				case 1:
					panic("out of mind")
				case 2: // fails at the commit
					_, err := tx.Exec(ctx, `INSERT INTO sold VALUES (1), (1)`)
					return err
				case 3:
					_, err := tx.Exec(ctx, `SELECT pg_terminate_backend(pg_backend_pid())`)
					return err
				}
				return nil
			}})
			m.expect(events, aggregates)
			if most < 2 {
				t.Error("no two events were handled at the same time")
			}
		})
	}
}

// Events that a dead runner had got are delivered again after the events that follow them. Those wait.
func TestRunOrderAfterDeath(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t, func(c *jetstream.ConsumerConfig) { c.AckWait = 5 * time.Second }, quick)
	const events, aggregates = 1500, 2
	for i := range events { // enough that many more come while the runner asks for what is missing
		if _, err := m.js.PublishMsgAsync(m.message(fmt.Sprint("e", i), fmt.Sprint("a", i%aggregates), 1+i/aggregates), jetstream.WithStallWait(limit)); err != nil {
			t.Fatal(err)
		}
	}
	<-m.js.PublishAsyncComplete()
	consumer, err := m.stream.Consumer(t.Context(), m.name)
	if err != nil {
		t.Fatal(err)
	}
	if batch, err := consumer.Fetch(7, jetstream.FetchPriorityGroup("run")); err != nil { // and dies
		t.Fatal(err)
	} else {
		for range batch.Messages() {
		}
	}
	m.start(Config{Batch: 50})
	m.expect(events, aggregates)
}

// The order also holds when deliveries are lost with a connection.
func TestRunOrderAfterCut(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, func(c *jetstream.ConsumerConfig) { c.AckWait = 3 * time.Second })
	var lost atomic.Int64
	m.natsProxy.OnNATS(func(msg sandbox.NATSMessage) sandbox.Action {
		if !msg.ToServer && msg.Op == "HMSG" && strings.HasPrefix(msg.Subject, m.name+".") {
			switch n := lost.Add(1); {
			case n > 4 && n < 8:
				return sandbox.Drop
			case n == 8:
				return sandbox.CutConnection
			}
		}
		return sandbox.Forward
	})
	m.start(Config{})
	m.publishMany(40, 2)
	m.expect(40, 2)
	if lost.Load() < 8 {
		t.Errorf("%d deliveries", lost.Load())
	}
}
