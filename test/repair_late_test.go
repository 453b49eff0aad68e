package test

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// serveUntilTheEnd runs the service shipping with a handler, until the test ends.
func (s *scene) serveUntilTheEnd(handle func(context.Context, pgx.Tx, inbox.Message) error) {
	service := inbox.Service{
		Name: "shipping", Stream: s.StreamName, DatabaseURL: s.Database, NATSURL: s.NC.Opts.Servers[0],
		Handle: handle, Config: inbox.Config{Log: sandbox.Logger(s.t)},
	}
	var serving sync.WaitGroup
	serving.Go(func() {
		if err := inbox.Serve(s.t.Context(), service); err != nil {
			s.t.Error(err)
		}
	})
	s.t.Cleanup(serving.Wait)
}

// awaitAcks waits until the service has acked the stream's last message, and returns its JetStream consumer.
func (s *scene) awaitAcks() (consumer jetstream.Consumer) {
	s.t.Helper()
	last := s.lastSequence()
	sandbox.WaitFor(s.t, harness.Limit, "the service acks the last event", func() (done bool, err error) {
		consumer, err = s.JS.Consumer(s.t.Context(), s.StreamName, "shipping")
		return err == nil && consumer.CachedInfo().AckFloor.Stream == last, err
	})
	return consumer
}

// The stream loses its messages, and the repair comes after the consumer has pruned the ids of the older ones.
func TestPlanOfALateRepairCountsEachEventThatDoubles(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const day = 24 * time.Hour
	const longAgo = "now() - interval '12 days'"
	s := newScene(t, harness.Config{Stream: func(c *jetstream.StreamConfig) { c.MaxAge = 7 * day }})
	s.Exec(`CREATE TABLE effects (event_id text)`)
	s.serveUntilTheEnd(func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		_, err := tx.Exec(ctx, `INSERT INTO effects VALUES ($1)`, m.ID)
		return err
	})
	s.createdAt = longAgo
	s.deliver(5)
	s.awaitAcks()
	s.Exec(`UPDATE processed_events SET processed_at = ` + longAgo)
	s.createdAt = "now()"
	s.deliver(3)
	consumer := s.awaitAcks()
	s.createdAt = longAgo
	s.loseSlot(2) // as old, but no consumer has had them
	s.must(s.Stream().Purge(t.Context()))
	_, err := inbox.Prune(t.Context(), inbox.PruneConfig{
		Name: "shipping", DB: s.Conn, Consumer: consumer, Stream: s.Stream(), OlderThan: 11 * day,
	})
	s.must(err)

	plan := strings.Join(strings.Fields(s.MustDo("repair", "--dry-run")), " ")
	says(t, "the plan", plan, "resend 5 events that are older than the stream's max_age")
	s.expect(0, reply{"sent": 10, "beyond_max_age": 5}, "repair", "--yes")
	s.awaitAcks()
	doubled := s.text(`SELECT string_agg(event_id, ' ' ORDER BY event_id)
		FROM (SELECT event_id FROM effects GROUP BY 1 HAVING count(*) > 1) AS doubled`)
	if want := strings.Join(eventIDs(1, 5), " "); doubled != want {
		t.Errorf("doubled: %s, want %s", doubled, want)
	}
}
