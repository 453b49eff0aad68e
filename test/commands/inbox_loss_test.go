package commands

import (
	"context"
	"encoding/json"
	"maps"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/consumer/effects"
	"github.com/relay/relay/internal/sandbox"
)

type effectCounts = map[effects.State]uint64

// billing is a service with a table of effects that has no key.
type billing struct {
	*world
	pool     *pgxpool.Pool
	consumer jetstream.Consumer
	name     string
	handle   jetstream.Stream // for Config.Stream

	withoutHold bool // an aggregate's later events overtake its dead letter
}

func newBilling(w *world, database string, cfg jetstream.ConsumerConfig) *billing {
	w.t.Helper()
	w.env = append(w.env, "RELAY_INBOX_URL="+database)
	b := &billing{world: w, name: "billing"}
	var err error
	b.pool, err = pgxpool.New(w.t.Context(), database)
	b.check(err)
	w.t.Cleanup(b.pool.Close)
	_, err = b.pool.Exec(w.t.Context(), inbox.DDL()+`CREATE TABLE effects (event_id text)`)
	b.check(err)
	b.consumer, err = w.js().CreateConsumer(w.t.Context(), w.stream, cfg)
	b.check(err)
	return b
}

func (b *billing) check(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

// serve runs the service, which gives up the event with this id.
func (b *billing) serve(refused string) (stop func()) {
	ctx, cancel := context.WithCancel(sandbox.Patient(b.t))
	var running sync.WaitGroup
	b.t.Cleanup(running.Wait)
	running.Go(func() {
		err := inbox.Run(ctx, inbox.Config{
			Consumer: b.consumer, Stream: b.handle, DB: b.pool, Name: b.name, Hold: !b.withoutHold, Log: sandbox.Logger(b.t),
			Handle: func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
				if m.ID == refused {
					return inbox.ErrPermanent
				}
				_, err := tx.Exec(ctx, `INSERT INTO effects VALUES ($1)`, m.ID)
				return err
			},
		})
		if err != nil {
			b.t.Error(err)
		}
	})
	return func() { cancel(); running.Wait() }
}

// expect waits until all messages are acked, and verify answers so.
func (b *billing) expect(flags string, code int, want effectCounts) {
	b.t.Helper()
	sandbox.WaitFor(b.t, time.Minute, "verify counts", func() (bool, error) {
		got := relay(b.t, b.env, "verify --effects --json"+flags)
		var answer struct{ Consumers []effects.Balance }
		if json.Unmarshal([]byte(got.stdout), &answer) != nil || len(answer.Consumers) != 1 {
			return false, textError(got.stdout + got.stderr)
		}
		maps.DeleteFunc(answer.Consumers[0].Counts, func(_ effects.State, n uint64) bool { return n == 0 })
		info, err := b.consumer.Info(b.t.Context())
		settled := err == nil && info.NumAckPending == 0 && info.NumPending == 0
		return settled && got.code == code && maps.Equal(answer.Consumers[0].Counts, want), textError(got.stdout)
	})
}

// redeliver pastes the command that verify prints, twice.
func (b *billing) redeliver(lost string) {
	b.t.Helper()
	printed := regexp.MustCompile(`relay (inbox redeliver .*)  #`).FindStringSubmatch(relay(b.t, b.env, "verify --effects").stdout)[1]
	for _, want := range []string{lost, "has lost no event"} {
		if got := b.must(printed); !strings.Contains(got.stdout, want) {
			b.t.Errorf("want %q: %+v", want, got)
		}
	}
}

func (b *billing) expectOnce(events int) {
	b.t.Helper()
	var all, distinct int
	b.check(b.pool.QueryRow(b.t.Context(), `SELECT count(*), count(DISTINCT event_id) FROM effects`).Scan(&all, &distinct))
	if all != events || distinct != events {
		b.t.Errorf("%d effects of %d events, want %d", all, distinct, events)
	}
}

const threeEvents = `INSERT INTO outbox (topic, aggregate_id, payload) SELECT 'order', n::text, '{}' FROM generate_series(1, 3) n`

// The consumer's database goes back to a backup under a running service, which notices nothing but a lost connection.
func TestEffectsLostByARestore(t *testing.T) {
	sandbox.Long(t)
	t.Parallel()
	pg, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{})
	sandbox.Require(t, err)
	t.Cleanup(func() { _ = pg.Close() })
	b := newBilling(newWorld(t), pg.URL("postgres"), inbox.ConsumerConfig("billing"))
	b.startRelay()
	b.serve("")
	b.exec(threeEvents)
	b.expect("", exitOK, effectCounts{effects.Handled: 3})
	b.check(pg.Backup(t.Context()))
	b.exec(threeEvents)
	b.expect("", exitOK, effectCounts{effects.Handled: 6})
	b.check(pg.Restore(t.Context()))
	b.exec(threeEvents)
	b.expect("", exitVerdict, effectCounts{effects.Handled: 6, effects.Lost: 3})
	b.redeliver("3 lost events")
	b.expect("", exitOK, effectCounts{effects.Handled: 9})
	b.expectOnce(9)
}

// What Prune has deleted is not lost, and is not redelivered. A later record that is missing is.
func TestVerifyKnowsWhatWasPruned(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w, cfg := newWorld(t), inbox.ConsumerConfig("billing")
	cfg.AckWait = 500 * time.Millisecond
	b := newBilling(w, w.database, cfg)
	b.startRelay()
	b.serve("")
	b.exec(threeEvents)
	b.expect("", exitOK, effectCounts{effects.Handled: 3})
	handled := time.Now()
	b.exec(`UPDATE processed_events SET processed_at = processed_at - interval '1 hour'`)
	sandbox.WaitFor(t, time.Minute, "the messages are older than the ack wait", func() (bool, error) { return time.Since(handled) > cfg.AckWait, nil })
	s, err := b.js().Stream(t.Context(), b.stream)
	b.check(err)
	_, err = inbox.Prune(t.Context(), inbox.PruneConfig{
		DB: b.pool, Name: "billing", Stream: s, Consumer: b.consumer, OlderThan: time.Minute + cfg.AckWait, NoReplay: true,
	})
	b.check(err)
	b.exec(threeEvents)
	b.expect("", exitOK, effectCounts{effects.Pruned: 3, effects.Handled: 3})
	b.exec(`DELETE FROM processed_events`)
	b.expect("", exitVerdict, effectCounts{effects.Pruned: 3, effects.Lost: 3})
	b.redeliver("3 lost events")
}

// The stream loses three handled events, and a repair sends them again. Their ids then have the time of the copies.
func TestTraceOfARenewedID(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	w := newWorld(t)
	b := newBilling(w, w.database, inbox.ConsumerConfig("billing"))
	leader, _ := b.startRelay()
	b.serve("")
	b.exec(threeEvents)
	b.expect("", exitOK, effectCounts{effects.Handled: 3})
	const caveat = "or earlier: a repair's copy renews that time"
	trace := "trace --inbox-url " + w.database + " " + b.column(`SELECT event_id FROM effects`)[0]
	if got := b.must(trace); !strings.Contains(got.stdout, "handled at") || strings.Contains(got.stdout, caveat) {
		t.Errorf("before the repair: %+v", got)
	}
	leader.stop()
	b.exec(`UPDATE processed_events SET processed_at = processed_at - interval '1 day'`)

	s, err := b.js().Stream(t.Context(), b.stream)
	b.check(err)
	b.check(s.Purge(t.Context()))
	config := s.CachedInfo().Config
	config.Duplicates = 100 * time.Millisecond // so that the stream takes the copies
	_, err = b.js().UpdateStream(t.Context(), config)
	b.check(err)
	b.must("repair --yes")
	sandbox.WaitFor(t, time.Minute, "the ids are renewed", func() (bool, error) {
		return len(b.column(`SELECT event_id FROM processed_events WHERE processed_at > now() - interval '1 hour'`)) == 3, nil
	})
	b.prints(trace, caveat)
	b.expectOnce(3)
}

func TestStatusComparesPartitions(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	s, err := w.js().Stream(t.Context(), w.stream)
	if err != nil {
		t.Fatal(err)
	}
	subject := func(n string) string { return strings.ToLower(w.stream) + ".{partition:" + n + "}.{topic}" }
	if _, err := inbox.CreatePartitions(t.Context(), s, inbox.ConsumerConfig("billing"), subject("2")); err != nil {
		t.Fatal(err)
	}
	for partitions, warnings := range map[string]int{"2": 0, "4": 1} {
		if got := relay(t, w.env, "status --subject "+subject(partitions)); strings.Count(got.stdout, "is for 2 partitions") != warnings {
			t.Errorf("with %s partitions: %+v", partitions, got)
		}
	}
}
