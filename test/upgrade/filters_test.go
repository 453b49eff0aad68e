package upgrade

import (
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// inheritsFilters has a release add a subject, and then takes the service's database back to before that. Only the copy
// in the JetStream consumer's metadata still tells the subject's lost effect from its earlier, filtered event.
func inheritsFilters(t *testing.T, old, present programs) {
	s := fixture.NewScene(t, harness.Config{ProductionTimeouts: true})
	serve := func(program string, topics ...string) {
		args := serviceArgs(s.World)
		for _, topic := range topics {
			args = append(args, s.Subject(topic))
		}
		stop := startService(t, program, args...)
		defer stop()
		sandbox.WaitFor(t, harness.Limit, "the service reads its subjects", func() (bool, error) {
			consumer, err := s.JS.Consumer(t.Context(), s.StreamName, "shipping")
			if err != nil {
				return false, err
			}
			info := consumer.CachedInfo()
			return info.NumWaiting > 0 && max(len(info.Config.FilterSubjects), 1) == len(topics), nil
		})
		s.WriteTo("outbox", "refunded", 1)
		s.WriteTo("outbox", "placed", 1)
		s.Run()
		s.AwaitAcks()
	}
	release := old.source.BuildService(t, "subjects")
	serve(release, "placed")
	s.Exec(`CREATE TABLE dump AS TABLE inbox_consumers`)
	serve(release, "placed", "refunded")
	s.Exec(`TRUNCATE inbox_consumers; INSERT INTO inbox_consumers TABLE dump`)
	s.Exec(`DELETE FROM processed_events WHERE event_id = ANY ($1)`, fixture.EventIDs(3, 4))
	serve(present.source.BuildService(t, "subjects"), "placed", "refunded", "paid")

	for _, version := range []string{"", old.relay} {
		verify := s.StartProgram(version, "verify", "--json", "--inbox-url="+s.Database)
		s.EndsWith(verify, 3, `"handled": 3`, `"lost": 2`, `"filtered": 1`)
	}
}
