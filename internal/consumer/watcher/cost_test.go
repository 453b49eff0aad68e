package watcher

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// rowsRead returns PostgreSQL's own count. A backend reports its reads when it ends, so this ends the watcher's.
func (s *scene) rowsRead() (rows int) {
	s.watcher.database.close(s.t.Context())
	sandbox.WaitFor(s.t, sandbox.Patience, "the watcher's backend ends", func() (gone bool, err error) {
		err = s.owner.QueryRow(s.t.Context(), `SELECT count(*) = 0 FROM pg_stat_activity WHERE usename = $1`, s.role).Scan(&gone)
		return gone, err
	})
	s.check(s.owner.QueryRow(s.t.Context(), `SELECT (SELECT sum(seq_tup_read) FROM pg_stat_user_tables) +
		(SELECT sum(idx_tup_read) FROM pg_stat_user_indexes)`).Scan(&rows))
	return rows
}

// rowsPerRound returns the rows that a round reads on average, if so many events are handled before each.
func (s *scene) rowsPerRound(events int) float64 {
	const rounds = 10
	before := s.rowsRead()
	for range rounds {
		if events > 0 {
			s.handle(events)
		}
		s.round()
	}
	return float64(s.rowsRead()-before) / rounds
}

// Without a recorded horizon, verify reads all records to judge a fault. A round must not.
func TestRowsReadDoNotFollowTheTablesSize(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t)
	s.exec(`TRUNCATE inbox_horizons`)
	s.publish("order", 1)
	s.ack("billing", 1)
	s.handle(10_000)
	s.expect(gauges{"unknown_effects": 1, "unchecked_messages": 0})
	if rows := s.rowsPerRound(300); rows == 0 || rows > 2500 {
		t.Errorf("a round with 300 new events reads %v rows", rows)
	}
}

// BenchmarkCost has the figures of docs/reference/watcher.md. Its rounds follow each other without a pause.
//
// Its service has no partitions. Those cost more rows if they lag by different amounts, because a block is looked up
// again when each of them passes it. Each round also reads the whole of inbox_dead, inbox_held and inbox_expired.
func BenchmarkCost(b *testing.B) {
	for _, messages := range []int{200_000, 2_000_000} {
		b.Run(fmt.Sprint(messages), func(b *testing.B) {
			pg, err := sandbox.StartPostgres(b.Context(), sandbox.PostgresConfig{Settings: map[string]string{"fsync": "on", "shared_buffers": "128MB"}})
			sandbox.Require(b, err)
			b.Cleanup(func() { _ = pg.Close() })
			broker, err := sandbox.StartNATSProcess(b.Context(), sandbox.NATSConfig{})
			sandbox.Require(b, err)
			b.Cleanup(func() { _ = broker.Close() })
			s := newSceneOn(b, pg.URL("postgres"), broker.URL(), "OUTBOX")
			s.register("billing", "order")
			for range messages / 10_000 {
				s.handle(10_000)
			}
			s.exec(`VACUUM ANALYZE`)
			s.exec(`CHECKPOINT`)

			began := time.Now()
			s.reportWrites(b, "sweep", func() {
				for unchecked := 1.0; unchecked > 0; {
					unchecked = s.round()["unchecked_messages"]
				}
			})
			took := time.Since(began)
			s.reportWrites(b, "alone", func() { <-time.After(took) })
			s.expectLost(0)
			b.ReportMetric(float64(took.Microseconds())/float64(messages), "sweep-µs/message")
			b.ReportMetric(s.rowsPerRound(3010), "rows/round-of-3010")
			b.ReportMetric(s.rowsPerRound(0), "rows/idle-round")
		})
	}
}

// reportWrites times a publication to the stream and the commit of a record, every 10 ms, for as long as work lasts.
func (s *scene) reportWrites(b *testing.B, phase string, work func()) {
	writes := map[string]func() error{
		"publish": func() error {
			_, err := s.js.Publish(b.Context(), s.stream+".probe", make([]byte, 250), jetstream.WithMsgID(uuid.NewString()))
			return err
		},
		"commit": func() error {
			_, err := s.owner.Exec(b.Context(), `INSERT INTO processed_events VALUES ('billing', $1)`, uuid.NewString())
			return err
		},
	}
	times := map[string][]time.Duration{}
	done := make(chan struct{})
	var writing sync.WaitGroup
	writing.Go(func() {
		for {
			for name, write := range writes {
				began := time.Now()
				if err := write(); err != nil {
					b.Error(err)
				}
				times[name] = append(times[name], time.Since(began))
			}
			select {
			case <-done:
				return
			case <-time.After(10 * time.Millisecond):
			}
		}
	})
	work()
	close(done)
	writing.Wait()
	for name, all := range times {
		slices.Sort(all)
		for _, percentile := range []int{50, 99, 100} {
			b.ReportMetric(all[(len(all)-1)*percentile/100].Seconds()*1000, fmt.Sprintf("%s-%s-p%d-ms", name, phase, percentile))
		}
	}
}
