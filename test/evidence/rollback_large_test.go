package evidence

import (
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

const endlessSweep = "--audit-sweep-rate=1kB" // it would take hours

// sweptScene has a large table whose first sweep has ended, and a stream with a second producer.
func sweptScene(t *testing.T, ddl ...string) rollbackScene {
	t.Helper()
	pg := startRestorablePostgres(t)
	s := largeSceneOf(t, harness.Config{Postgres: pg.Postgres, Stream: withOtherProducer, DDL: ddl})
	s.Run(fixture.AuditOften, fixture.FastSweep)
	s.Await(`EXISTS (SELECT FROM relay_state.slots WHERE section = 'horizon' AND (value ->> 'sequence')::int = $1)`, s.Written)
	s.Stop()
	return rollbackScene{s, pg}
}

// The slot survives, so only the audit can find the rollback. The promotion has started a throttled sweep.
func TestRollbackInALargeTableDoesNotWaitForTheSweep(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, c := range map[string]struct {
		ddl    []string
		writes bool
	}{
		"index":            {ddl: []string{fixture.IndexOnTime}},
		"index, writes":    {ddl: []string{fixture.IndexOnTime}, writes: true},
		"no index":         {},
		"no index, writes": {writes: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := sweptScene(t, c.ddl...)
			lost := s.rollBack(6, s.publishAsOtherProducer)
			s.Run(fixture.AuditOften, endlessSweep, listening)
			sandbox.WaitFor(t, harness.Limit, "the rollback is reported", func() (bool, error) {
				if c.writes {
					s.Deliver(1)
				}
				return strings.Contains(s.Relay.Log(), "code=events_rolled_back"), nil
			})
			s.lists(s.Relay.Log(), lost)
			s.awaitRollbackTime(1)
		})
	}
}

// Another cluster's slot has the same name. Its messages have no row and no receipt, as those of a rollback.
func TestNamesakeOfTheSlotCausesNoScan(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := sweptScene(t, fixture.IndexOnTime)
	s.Run(fixture.AuditOften, endlessSweep, "--log-level=debug")
	sandbox.WaitFor(t, harness.Limit, "the audit has passed over its messages", func() (bool, error) {
		s.publishAsOtherProducer()
		s.Deliver(1)
		return harness.Lines(s.Relay.Log(), "audit pass", "full=false") >= 8, nil
	})
	if scans := harness.Lines(s.Relay.Log(), "audit pass", "snapshot=true"); scans > 0 {
		t.Errorf("%d unthrottled scans", scans)
	}
}
