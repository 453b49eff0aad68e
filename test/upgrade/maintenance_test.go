package upgrade

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// inheritsPartitions has a release leave both comments that relay writes on partitions: that of a repeated
// relay outbox create, and that of a prune which could not finish its detach.
func inheritsPartitions(t *testing.T, old string) {
	s := fixture.NewScene(t, harness.Config{
		ProductionTimeouts: true, Postgres: harness.OwnPostgres(t, nil), DDL: []string{}, NoSlot: true,
	})
	harness.Output(t, s.World, old, "outbox", "create", "--partition-by=day")
	harness.Output(t, s.World, old, "slot", "create")
	_, as := fixture.LeastRole(t, s.World)
	s.Exec(`DROP TABLE ` + slices.Max(fixture.DayPartitions(t, s.World)))
	s.ExpectComplaints("warn partition_owner", "doctor", as)
	harness.Output(t, s.World, old, "outbox", "create")
	s.ExpectComplaints("", "doctor", as) // a job adds the partitions, so the role need not

	s.Exec(fixture.DaysDDL(t, time.Now(), -9, -9))
	oldest := fixture.DayPartitions(t, s.World)[0]
	s.Exec(`BEGIN; SELECT FROM outbox`)
	harness.Exits(t, s.StartProgram(old, "outbox", "prune", fixture.PruneAge, "--wait=0s"), 1)
	s.Exec(`ROLLBACK`)
	s.Await(`EXISTS (SELECT FROM pg_inherits WHERE inhdetachpending)`)
	harness.Says(t, "prune", s.MustDo("outbox", "prune", fixture.PruneAge), "partition public."+oldest+" dropped")
}

// inheritsSweep has the leaders of a release and of the present version take turns at one sweep in slices. Each goes
// on where the other has stopped, and both report the same progress.
func inheritsSweep(t *testing.T, old string) {
	s := fixture.NewScene(t, harness.Config{ProductionTimeouts: true, NoSlot: true, DDL: []string{
		`CREATE TABLE outbox (id uuid PRIMARY KEY, ` + fixture.PaddedColumns + `)`, fixture.IndexOnTime,
	}})
	harness.Output(t, s.World, old, "slot", "create")
	s.CreatedAt = "now() - interval '3 d' + i * interval '1 s'"
	s.Write(fixture.SweptRows)
	s.Exec(`ANALYZE outbox`)
	s.Relay = s.StartProgram(old, "run", "--listen=", fixture.NoAudit)
	s.WaitConfirmed()
	s.WaitRecorded()
	s.Stop()
	s.Exec(`DELETE FROM relay_state.slots WHERE section IN ('audit', 'position')`) // a sweep is due

	const sweep = fixture.AuditPosition + ` -> 'sweep'`
	origin, swept := "", 0
	for _, version := range []string{old, "", old} {
		s.Relay = s.StartProgram(version, "run", "--listen=", fixture.AuditOften, fixture.SlowSweep)
		s.Await(`coalesce((`+sweep+` ->> 'rows')::int > $1, false)`, swept)
		s.Stop()
		if origin == "" {
			origin = s.Text(sweep + ` -> 'origin'`)
		}
		if got := s.Text(sweep + ` -> 'origin'`); got != origin {
			t.Fatalf("the sweep has begun anew at %s, after %s", got, origin)
		}
		if got := s.Text(`coalesce(` + sweep + ` ->> 'of_rows', 'none')`); got != strconv.Itoa(fixture.SweptRows) {
			t.Fatalf("of_rows is %s, want %d", got, fixture.SweptRows)
		}
		var err error
		swept, err = strconv.Atoi(s.Text(sweep + ` ->> 'rows'`))
		s.Must(err)
		for _, reader := range []string{old, ""} {
			if got, want := sweepPercent(s, reader), 100*swept/fixture.SweptRows; got != want {
				t.Errorf("status of %q says %d %%, want %d", reader, got, want)
			}
		}
	}
}

// sweepPercent returns the sweep's progress by the status of a version. "" is the present version.
func sweepPercent(s *fixture.Scene, version string) int {
	s.T.Helper()
	command := s.StartProgram(version, "status", "--json")
	command.Exit() // not 0, since no relay leads
	var status struct{ Sweep struct{ Percent int } }
	s.Must(json.NewDecoder(strings.NewReader(command.Log())).Decode(&status))
	return status.Sweep.Percent
}
