package test

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/test/harness"
)

// inheritsPartitions has a release leave both comments that relay writes on partitions: that of a repeated
// relay outbox create, and that of a prune which could not finish its detach.
func inheritsPartitions(t *testing.T, old string) {
	s := newScene(t, harness.Config{
		ProductionTimeouts: true, Postgres: ownPostgres(t, nil), DDL: []string{}, NoSlot: true,
	})
	output(t, s.World, old, "outbox", "create", "--partition-by=day")
	output(t, s.World, old, "slot", "create")
	_, as := leastRole(t, s.World)
	s.Exec(`DROP TABLE ` + slices.Max(dayPartitions(t, s.World)))
	s.expectComplaints("warn partition_owner", "doctor", as)
	output(t, s.World, old, "outbox", "create")
	s.expectComplaints("", "doctor", as) // a job adds the partitions, so the role need not

	s.Exec(daysDDL(t, time.Now(), -9, -9))
	oldest := dayPartitions(t, s.World)[0]
	s.Exec(`BEGIN; SELECT FROM outbox`)
	exits(t, s.StartProgram(old, "outbox", "prune", pruneAge, "--wait=0s"), 1)
	s.Exec(`ROLLBACK`)
	s.await(`EXISTS (SELECT FROM pg_inherits WHERE inhdetachpending)`)
	says(t, "prune", s.MustDo("outbox", "prune", pruneAge), "partition public."+oldest+" dropped")
}

// inheritsSweep has the leaders of a release and of the present version take turns at one sweep in slices. Each goes
// on where the other has stopped, and both report the same progress.
func inheritsSweep(t *testing.T, old string) {
	s := newScene(t, harness.Config{ProductionTimeouts: true, NoSlot: true, DDL: []string{
		`CREATE TABLE outbox (id uuid PRIMARY KEY, ` + paddedColumns + `)`, indexOnTime,
	}})
	output(t, s.World, old, "slot", "create")
	s.createdAt = "now() - interval '3 d' + i * interval '1 s'"
	s.write(sweptRows)
	s.Exec(`ANALYZE outbox`)
	s.relay = s.StartProgram(old, "run", "--listen=", noAudit)
	s.WaitConfirmed()
	s.WaitRecorded()
	s.stop()
	s.Exec(`DELETE FROM relay_state.slots WHERE section IN ('audit', 'position')`) // a sweep is due

	const sweep = position + ` -> 'sweep'`
	origin, swept := "", 0
	for _, version := range []string{old, "", old} {
		s.relay = s.StartProgram(version, "run", "--listen=", auditOften, slowSweep)
		s.await(`coalesce((`+sweep+` ->> 'rows')::int > $1, false)`, swept)
		s.stop()
		if origin == "" {
			origin = s.text(sweep + ` -> 'origin'`)
		}
		if got := s.text(sweep + ` -> 'origin'`); got != origin {
			t.Fatalf("the sweep has begun anew at %s, after %s", got, origin)
		}
		if got := s.text(`coalesce(` + sweep + ` ->> 'of_rows', 'none')`); got != strconv.Itoa(sweptRows) {
			t.Fatalf("of_rows is %s, want %d", got, sweptRows)
		}
		var err error
		swept, err = strconv.Atoi(s.text(sweep + ` ->> 'rows'`))
		s.must(err)
		for _, reader := range []string{old, ""} {
			if got, want := s.sweepPercent(reader), 100*swept/sweptRows; got != want {
				t.Errorf("status of %q says %d %%, want %d", reader, got, want)
			}
		}
	}
}

// sweepPercent returns the sweep's progress by the status of a version. "" is the present version.
func (s *scene) sweepPercent(version string) int {
	s.t.Helper()
	command := s.StartProgram(version, "status", "--json")
	command.Exit() // not 0, since no relay leads
	var status struct{ Sweep struct{ Percent int } }
	s.must(json.NewDecoder(strings.NewReader(command.Log())).Decode(&status))
	return status.Sweep.Percent
}
