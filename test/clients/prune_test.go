package clients

import (
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

const oldIDs = `INSERT INTO processed_events SELECT $1, unnest($2::text[]), now() - interval '3 h'`

func (s *site) limitAge(age time.Duration) {
	harness.Reconfigure(s.T, s.World, func(c *jetstream.StreamConfig) { c.MaxAge = age })
}

// A repair's copy waits behind a failing event, and its id is due. The stream ends with a subject outside the filter,
// and the table takes several statements.
func pruneWaitsForARepairsCopy(s *site) {
	s.limitAge(time.Hour)
	s.Exec(inbox.DDL())
	s.Exec(oldIDs, "shipping", append(fixture.EventIDs(1, 20_000), "copy", "duplicate", "held", "held from slot@1"))
	s.Exec(oldIDs, "billing", []string{"of another service"})
	s.Exec(`INSERT INTO processed_events VALUES ('shipping', 'young', now() - interval '90 min');
		INSERT INTO inbox_held (consumer, event_id, aggregate_id, stream, stream_sequence, subject, headers, payload)
		VALUES ('shipping', 'held', 'a', 'OTHER', 1, 'x', '{}', '')`)
	s.publish("duplicate", "fails")
	repaired := event("copy")
	repaired.Header.Set(outbox.HeaderRepaired, "true")
	s.publishMsg(repaired)
	s.PublishOthers(1)

	s.awaitLog(s.replica("PRUNE_HOURS=2", "ATTEMPTS=4"), "pruned ")
	s.expectEffects()
	if s.concurrency > 1 { // the prune has spared it if it was still in its queue
		s.Exec(`DELETE FROM processed_events WHERE event_id = 'duplicate' AND processed_at < now() - interval '2 h'`)
	}
	s.expectRows(`SELECT event_id FROM processed_events ORDER BY 1 LIMIT 9`, "copy", "fails", "held", "held from slot@1", "of another service", "young")
	s.expectRows(`SELECT consumer FROM inbox_horizons WHERE now() - pruned_before BETWEEN '2 h' AND '3 h'`, "shipping")
}

func pruneTooEarly(s *site) {
	s.Exec(inbox.DDL())
	s.Exec(oldIDs, "shipping", []string{"old"})
	for _, age := range []time.Duration{0, 2 * time.Hour} {
		s.limitAge(age)
		replica := s.replica("PRUNE_HOURS=2")
		s.awaitLog(replica, "not pruning")
		s.publish("old", age.String())
		s.awaitIdle()
		s.terminate(replica)
	}
	s.expectEffects("0s", "2h0m0s")
}
