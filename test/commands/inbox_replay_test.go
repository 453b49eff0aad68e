package commands

import (
	"context"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/consumer/effects"
	"github.com/relay/relay/internal/sandbox"
)

// project runs a service that writes the events' ids into a table, and gives up those for which refused holds.
func (b *billing) project(name, table string, refused func(inbox.Message) bool) (stop func()) {
	ctx, cancel := context.WithCancel(sandbox.Patient(b.t))
	var running sync.WaitGroup
	b.t.Cleanup(running.Wait)
	service := inbox.Service{
		Name: name, Stream: b.stream, DatabaseURL: b.database, NATSURL: sandbox.JetStream(b.t).URL(),
		Config: inbox.Config{Hold: true, RefuseGaps: true, Log: sandbox.Logger(b.t)},
		Handle: func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
			if refused(m) {
				return inbox.ErrPermanent
			}
			_, err := tx.Exec(ctx, `INSERT INTO `+table+` VALUES ($1)`, m.ID)
			return err
		},
	}
	running.Go(func() {
		if err := inbox.Serve(ctx, service); err != nil {
			b.t.Error(err)
		}
	})
	return func() { cancel(); running.Wait() }
}

func (b *billing) await(condition string) {
	b.t.Helper()
	sandbox.WaitFor(b.t, time.Minute, condition, func() (holds bool, err error) {
		err = b.pool.QueryRow(b.t.Context(), `SELECT `+condition).Scan(&holds)
		return holds, err
	})
}

// prepareReplay takes the manual's steps in their order. No event may count as lost after any of them.
func (b *billing) prepareReplay() {
	b.t.Helper()
	page, err := os.ReadFile("../../docs/operating-consumers.md")
	b.check(err)
	_, steps, _ := strings.Cut(string(page), "To rebuild the read model in place:")
	steps, _, _ = strings.Cut(steps, "\n## ")
	for line := range strings.Lines(steps) {
		switch {
		case strings.Contains(line, "nats consumer rm"):
			b.check(b.js().DeleteConsumer(b.t.Context(), b.stream, "billing"))
		case strings.Contains(line, "TRUNCATE"):
			b.exec(strings.ReplaceAll(b.statementOf("operating-consumers.md", "TRUNCATE"), "shipments", "effects"))
		default:
			continue
		}
		if got := relay(b.t, b.env, "verify --effects"); got.code == exitVerdict {
			b.t.Errorf("after the step with %q: %+v", line, got)
		}
	}
}

// Both ways of the manual rebuild a read model that has dead, held and discarded events.
func TestReplayOfTheManual(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	b := newBilling(w, w.database, inbox.ConsumerConfig("billing"))
	b.startRelay()
	b.exec(`INSERT INTO outbox (topic, aggregate_id, sequence, payload) SELECT 'order', (n % 3)::text, 1 + n / 3, '{}' FROM generate_series(0, 8) n`)
	stop := b.project("billing", "effects", func(m inbox.Message) bool { return m.AggregateID != "0" && m.Sequence == 2 })
	b.expect("", exitOK, effectCounts{effects.Handled: 5, effects.Dead: 2, effects.Waiting: 2})
	dead, err := inbox.Dead(t.Context(), b.pool, "billing", 1)
	b.check(err)
	b.check(inbox.Discard(t.Context(), b.pool, "billing", dead[0].ID))
	b.expect("", exitOK, effectCounts{effects.Handled: 6, effects.Dead: 1, effects.Discarded: 1, effects.Waiting: 1})
	stop()

	none := func(inbox.Message) bool { return false }
	watcher := b.startWatcher("--listen=127.0.0.1:0")
	watcher.expectNoLoss("billing")
	b.prepareReplay()
	watcher.awaitSeries(`inbox_missing_consumers.* 1`)
	b.project("billing", "effects", none)
	b.expect("", exitOK, effectCounts{effects.Handled: 9})
	b.must("inbox retry --consumer billing --all")
	b.await(`NOT EXISTS (SELECT FROM inbox_dead) AND NOT EXISTS (SELECT FROM inbox_held)`)

	b.exec(`CREATE TABLE effects_2 (LIKE effects)`)
	b.project("billing_2", "effects_2", none)
	b.await(`count(*) = 9 AND count(DISTINCT event_id) = 9 FROM effects_2`)
	b.expectOnce(9)
	watcher.expectNoLoss("billing_2")
}

// JetStream counts a message that expires after its delivery as acked, so only the consumer can tell verify of it.
func TestVerifyReportsExpiryAfterDelivery(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	b := newBilling(w, w.database, inbox.ConsumerConfig("billing"))
	b.startRelay()
	b.exec(`INSERT INTO outbox (topic, aggregate_id, payload) SELECT 'order', 'a', '{}' FROM generate_series(1, 5)`)
	ctx, stop := context.WithCancel(sandbox.Patient(t))
	ended := make(chan error, 1)
	go func() {
		ended <- inbox.Run(ctx, inbox.Config{
			Consumer: b.consumer, DB: b.pool, Name: b.name, Log: sandbox.Logger(t), StopTimeout: time.Nanosecond,
			Handle: func(ctx context.Context, _ pgx.Tx, _ inbox.Message) error {
				<-ctx.Done()
				return ctx.Err()
			},
		})
	}()
	until := func(what string, holds func(*jetstream.ConsumerInfo) bool) {
		sandbox.WaitFor(t, time.Minute, what, func() (bool, error) {
			info, err := b.consumer.Info(t.Context())
			return err == nil && holds(info), err
		})
	}
	until("all are delivered", func(info *jetstream.ConsumerInfo) bool { return info.NumAckPending == 5 })
	s, err := w.js().Stream(t.Context(), w.stream)
	b.check(err)
	short := s.CachedInfo().Config
	short.MaxMsgs, short.Discard = 2, jetstream.DiscardOld
	_, err = w.js().UpdateStream(t.Context(), short)
	b.check(err)
	until("three count as acked", func(info *jetstream.ConsumerInfo) bool { return info.AckFloor.Stream == 3 })
	stop()
	b.check(<-ended)
	if got := relay(t, w.env, "verify --effects"); got.code != exitVerdict || !strings.Contains(got.stdout, " 3  expired  ") ||
		!strings.Contains(got.stdout, "before they were handled") {
		t.Errorf("%+v", got)
	}
}
