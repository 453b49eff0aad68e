package evidence

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// The stream loses its messages, and the repair comes after the consumer has pruned the ids of the older ones.
func TestPlanOfALateRepairCountsEachEventThatDoubles(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const day = 24 * time.Hour
	const longAgo = "now() - interval '12 days'"
	s := fixture.NewScene(t, harness.Config{Stream: func(c *jetstream.StreamConfig) { c.MaxAge = 7 * day }})
	s.Exec(`CREATE TABLE effects (event_id text)`)
	s.ServeUntilTheEnd(func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		_, err := tx.Exec(ctx, `INSERT INTO effects VALUES ($1)`, m.ID)
		return err
	})
	s.CreatedAt = longAgo
	s.Deliver(5)
	s.AwaitAcks()
	s.Exec(`UPDATE processed_events SET processed_at = ` + longAgo)
	s.CreatedAt = "now()"
	s.Deliver(3)
	consumer := s.AwaitAcks()
	s.CreatedAt = longAgo
	s.LoseSlot(2) // as old, but no consumer has had them
	s.Must(s.Stream().Purge(t.Context()))
	_, err := inbox.Prune(t.Context(), inbox.PruneConfig{
		Name: "shipping", DB: s.Conn, Consumer: consumer, Stream: s.Stream(), OlderThan: 11 * day,
	})
	s.Must(err)

	plan := strings.Join(strings.Fields(s.MustDo("repair", "--dry-run")), " ")
	harness.Says(t, "the plan", plan, "resend 5 events that are older than the stream's max_age")
	s.Expect(0, fixture.Reply{"sent": 10, "beyond_max_age": 5}, "repair", "--yes")
	s.AwaitAcks()
	doubled := s.Text(`SELECT string_agg(event_id, ' ' ORDER BY event_id)
		FROM (SELECT event_id FROM effects GROUP BY 1 HAVING count(*) > 1) AS doubled`)
	if want := strings.Join(fixture.EventIDs(1, 5), " "); doubled != want {
		t.Errorf("doubled: %s, want %s", doubled, want)
	}
}
