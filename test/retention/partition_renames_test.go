package retention

import (
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// renamedDailyOutbox follows "Rename a table" up to the start of the relays. The partitions end within two days.
func renamedDailyOutbox(t *testing.T) *fixture.Scene {
	t.Helper()
	s := fixture.NewScene(t, harness.Config{DDL: []string{partitionedOutbox, fixture.DaysDDL(t, time.Now(), 0, 1)}})
	s.Exec(`ALTER TABLE outbox RENAME TO events`)
	s.Table = "public.events"
	s.MustDo("setup", "--change-setup")
	return s
}

func TestLeaderAddsPartitionsAfterARename(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := renamedDailyOutbox(t)
	s.ExpectComplaints("warn partitions_end", "status")
	s.ExpectComplaints("warn partitions_end", "doctor")

	s.Run()
	s.Relay.WaitLog("partitions are made")
	s.CreatedAt = "now() + interval '13 d'"
	s.WriteTo("events", "a", 1)
	s.ExpectIDs(fixture.EventIDs(1, 1))
	s.ExpectComplaints("", "status")
}

// relay outbox create knows no slot, and so no former name. The printed fix renames the newest partition for it.
func TestJobAddsPartitionsAfterARename(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := renamedDailyOutbox(t)
	_, _, warning := s.Do("outbox", "create", "--partition-by=day")
	harness.Says(t, "outbox create", warning, "if the table was renamed")

	pasteSQL(s, s.ExpectComplaints("warn partitions_end", "status")[0].Fix)
	s.MustDo("outbox", "create")
	s.CreatedAt = "now() + interval '13 d'"
	s.WriteTo("events", "a", 1)
	s.ExpectComplaints("", "status")
}

// The leader's role cannot add partitions, and the job that did so has stopped adding them with the rename.
func TestDoctorDoesNotCountOnAJobAfterARename(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{DDL: []string{partitionedOutbox, fixture.DaysDDL(t, time.Now(), 0, 1)}})
	s.MustDo("outbox", "create")
	_, as := fixture.LeastRole(t, s.World)
	s.ExpectComplaints("", "doctor", as)

	s.Exec(`ALTER TABLE outbox RENAME TO events`)
	s.Table = "public.events"
	s.MustDo("setup", "--change-setup")
	fix := s.ExpectComplaints("warn partition_owner", "doctor", as)[0].Fix
	pasteSQL(s, fix[strings.LastIndex(fix, "\n")+1:]) // the job's way, and not the grants
	s.ExpectComplaints("", "doctor", as)
}

// A team's job names its daily partitions as relay does, but after a name that the table has never had. One of relay's
// would make that job fail.
func TestDailyPartitionsUnderAnotherNameAreLeftAlone(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	today := time.Now()
	theirs := func(first, last int) string {
		return strings.ReplaceAll(fixture.DaysDDL(t, today, first, last), "outbox_p", "events_p")
	}
	s := fixture.NewScene(t, harness.Config{DDL: []string{partitionedOutbox, theirs(0, 1)}})
	s.MustDo("outbox", "create")
	s.Run()
	s.Relay.WaitLog("relay adds none to this table")
	s.Exec(theirs(2, 2))
}
