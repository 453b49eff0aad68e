package incidents

import (
	"bytes"
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
)

func TestConsumerIsDeleted(t *testing.T) {
	incident(t)
	s := openShop(t, harness.Config{}, "")
	s.stopService()
	s.must(s.JS.DeleteConsumer(t.Context(), s.StreamName, "shipping"))
	s.awaitAboveZero("inbox_missing_consumers")
	s.awaitListed(false)
	s.lasts(6, "the consumer is gone", "InboxConsumerMissing")

	s.startService(s.inboxURL)
	s.order(1)
	s.expectHealth()
}

// expectForgotten follows the runbook once pruning has passed the stream's messages: the warning lasts until those leave.
func (s *shop) expectForgotten(cause string) {
	s.t.Helper()
	s.awaitAboveZero("inbox_forgotten_seconds")
	s.awaitCount(0, 0)
	s.lasts(6, cause, "InboxIDsForgotten")

	s.must(s.Stream().Purge(s.t.Context()))
	s.awaitWatcher("no id is forgotten", func(g gauges) bool { return g["inbox_forgotten_seconds"] == 0 })
	s.expectHealth()
}

// The job is that of the manual, with its days cut to nothing. The stream has no max_age.
func TestJobPrunesTooEarly(t *testing.T) {
	incident(t)
	s := openShop(t, harness.Config{}, "")
	page, err := os.ReadFile("../../docs/any-language.md")
	s.must(err)
	job := reference.BlockWith(t, string(page), "DELETE FROM processed_events")
	s.exec(s.inboxURL, job)
	s.expectHealth()

	s.exec(s.inboxURL, strings.ReplaceAll(job, "11 days", "0 days"))
	if left := value[int](s, s.inboxURL, `SELECT count(*) FROM processed_events`); left > 0 {
		t.Fatalf("the job has left %d ids", left)
	}
	s.expectForgotten("the job has deleted the ids")
}

// withoutMargin takes from a stream's max_age the minute that inbox.Prune adds to it, so a test need not wait so long.
type withoutMargin struct{ jetstream.Stream }

func (s withoutMargin) Info(ctx context.Context, options ...jetstream.StreamInfoOpt) (*jetstream.StreamInfo, error) {
	info, err := s.Stream.Info(ctx, options...)
	if err != nil {
		return nil, err
	}
	info.Config.MaxAge -= time.Minute
	return info, nil
}

// The service also reads a stream of short-lived messages, and prunes at the lowest age that this stream allows.
func TestOneNamePrunesForTwoStreams(t *testing.T) {
	incident(t)
	s := openShop(t, harness.Config{}, "")
	name := sandbox.Name(t)
	short, err := s.JS.CreateStream(t.Context(), jetstream.StreamConfig{Name: name, MaxAge: time.Second})
	s.must(err)
	consumer, err := short.CreateConsumer(t.Context(), inbox.ConsumerConfig("shipping"))
	s.must(err)
	conn := s.connect(s.inboxURL)
	defer conn.Close(t.Context())
	prune := inbox.PruneConfig{DB: conn, Name: "shipping", Stream: withoutMargin{short}, Consumer: consumer, OlderThan: time.Second}
	sandbox.WaitFor(t, harness.Limit, "the other stream's ids fall due", func() (bool, error) {
		deleted, err := inbox.Prune(t.Context(), prune)
		return deleted > 0, err
	})
	s.expectForgotten("the ids of the longer stream are pruned")
}

// PostgreSQL cannot read the page with the oldest records. As in a large table, it finds the others by the index.
func TestDamagedPageStallsTheSweep(t *testing.T) {
	incident(t)
	pg := ownPostgres(t, map[string]string{"enable_seqscan": "off", "autovacuum": "off"})
	s := openShop(t, harness.Config{}, pg.URL("postgres"))
	s.order(800)
	s.expectHealth()
	s.exec(s.inboxURL, `VACUUM ANALYZE processed_events`)
	file := value[string](s, s.inboxURL,
		`SELECT current_setting('data_directory') || '/' || pg_relation_filepath('processed_events')`)

	s.must(pg.Stop(t.Context(), sandbox.Fast))
	intact, err := os.ReadFile(file)
	s.must(err)
	damaged := bytes.Clone(intact)
	copy(damaged, "this is not the header of a page")
	s.must(os.WriteFile(file, damaged, 0o600))
	s.must(pg.Start(t.Context()))
	s.awaitAboveZero("inbox_sweep_idle_seconds")
	s.lasts(16, "the sweep fails at the page", "InboxSweepStalled")

	s.must(pg.Stop(t.Context(), sandbox.Fast))
	s.must(os.WriteFile(file, intact, 0o600))
	s.must(pg.Start(t.Context()))
	s.expectHealth()
}

func TestRestartsKeepTheSweepFromEnding(t *testing.T) {
	incident(t)
	s := openShop(t, harness.Config{}, "")
	s.publish("click", 1000)
	for range 2 {
		s.killWatcher()
		s.lasts(2, "the watcher restarts")
		s.startWatcher(oneRound())
		s.awaitAboveZero("inbox_unchecked_messages")
		s.lasts(24*60, "it sweeps for a day")
	}
	s.lasts(60, "the third day begins", "InboxSweepUnfinished")

	s.killWatcher()
	s.startWatcher(quickRounds())
	s.expectHealth()
}
