package incidents

import (
	"bytes"
	"os"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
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
