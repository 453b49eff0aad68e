package incidents

import (
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
)

// A release adds the topic "refund", and an edit takes it back twice. The runbook must recover the refunds of both
// times, and not those from before the release.
func TestFilterIsNarrowed(t *testing.T) {
	incident(t)
	s := openShop(t, harness.Config{}, "")
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	s.must(err)
	defer log.Close()
	s.serviceLog = slog.New(slog.NewTextHandler(log, nil))
	s.publish("refund", 7)
	s.order(1)
	s.exec(s.Database, `CREATE TABLE unowed AS SELECT id FROM outbox WHERE topic = 'refund'`)
	s.topics = []string{"order", "refund"}
	s.restartService()
	s.expectHealth()

	// A tool undoes the widening at once and erases the metadata, while no watcher looks.
	s.killWatcher()
	s.editConsumer(func(c *jetstream.ConsumerConfig) {
		c.FilterSubjects = s.subjects("order")
		c.Metadata = nil
	})
	s.publish("refund", 5)
	s.order(1)
	sandbox.WaitFor(t, harness.Limit, "the running service names the subject", func() (bool, error) {
		text, err := os.ReadFile(log.Name())
		return harness.Lines(string(text), "its events are skipped", "subject="+s.Subject("refund")) == 1, err
	})
	s.restartService()
	s.startWatcher(quickRounds())
	s.awaitAboveZero("inbox_filter_narrowed_timestamp_seconds")
	s.awaitCount(0, 0)
	s.lasts(1, "a subject has left the filter", "InboxFilterNarrowed")

	s.publish("refund", 2)
	s.order(1)
	s.editConsumer(func(c *jetstream.ConsumerConfig) { c.FilterSubjects = s.subjects("order") })
	s.publish("refund", 3)
	s.order(1)
	s.verify(balanced)

	s.recoverSkipped(s.Subject("refund"))
	const asOwed = `SELECT ARRAY(SELECT event_id::uuid FROM effects ORDER BY 1) = ARRAY(SELECT id FROM outbox EXCEPT TABLE unowed ORDER BY 1)`
	s.awaitRetries()
	if !value[bool](s, s.inboxURL, asOwed) {
		t.Errorf("the effects are not those of the events since the release:\n%s", s.verify(balanced))
	}
	s.verify(balanced)
	s.awaitCount(0, 0)
}

// recoverSkipped takes the steps of the runbook.
func (s *shop) recoverSkipped(subject string) {
	s.t.Helper()
	_, steps, _ := strings.Cut(reference.ManualPage(s.t, "runbook.md"), "### Filter narrowed")
	s.restartService()
	const standIn = `nats() { [ "$1 $2 $5" = "consumer edit --metadata" ] && printf %s "$6"; }; `
	key, text, _ := strings.Cut(s.shell(standIn+reference.BlockWith(s.t, steps, "--metadata")), "=")
	s.editConsumer(func(c *jetstream.ConsumerConfig) { c.Metadata = map[string]string{key: text} })

	listed := s.shell(reference.BlockWith(s.t, steps, "SELECT durable"))
	entryWithSubject := regexp.MustCompile(`\| +(\d+) \|.*` + regexp.QuoteMeta(subject)).FindStringSubmatch(listed)
	if entryWithSubject == nil {
		s.t.Fatalf("no filter has the subject:\n%s", listed)
	}
	own := strings.NewReplacer("ENTRY", entryWithSubject[1], "outbox.order.cancelled", subject)
	s.shell(own.Replace(reference.BlockWith(s.t, steps, "UPDATE inbox_consumers")))
	s.order(1)
	s.paste(s.verify(notBalanced))
}

// restartService returns when the new replica has handled an order, and so has recorded its filter.
func (s *shop) restartService() {
	s.t.Helper()
	s.stopService()
	s.startService(s.inboxURL)
	s.order(1)
}

func (s *shop) editConsumer(edit func(*jetstream.ConsumerConfig)) {
	s.t.Helper()
	consumer, err := s.JS.Consumer(s.t.Context(), s.StreamName, "shipping")
	s.must(err)
	config := consumer.CachedInfo().Config
	edit(&config)
	_, err = s.JS.UpdateConsumer(s.t.Context(), s.StreamName, config)
	s.must(err)
}
