package evidence

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// lockingJob locks the outbox whenever a comparison of relay has taken its snapshot, as it would if the table were large.
type lockingJob struct {
	*fixture.Scene
	conn *pgx.Conn
	held <-chan struct{} // closed when the next snapshot is held
}

// starvedFor replaces the minute after which work that keeps giving way warns; TestRestarts of rowset checks the minute.
// It exceeds the 10 s or so of the first three restarts, so that the time decides, and not their number.
const starvedFor = 15 * time.Second

const jobSession = "(role 'postgres', application 'nightly job')"

func newLockingJob(s *fixture.Scene) *lockingJob {
	j := &lockingJob{Scene: s, conn: harness.Connect(s.T, s.World)}
	j.holdNextSnapshot()
	return j
}

func (j *lockingJob) holdNextSnapshot() {
	hook, held := sandbox.HoldFirst(fixture.ReadOfSnapshot())
	j.held = held
	j.PGProxy.OnPg(hook)
}

// interrupt makes the held comparison give way, and keeps the lock for a time. The next comparison is held, too.
func (j *lockingJob) interrupt(lockFor time.Duration) {
	j.T.Helper()
	j.AwaitHold(j.held)
	j.holdNextSnapshot()
	const job = `SET application_name = 'nightly job'; SET lock_timeout = '1min'; LOCK outbox; SELECT pg_sleep(%d)`
	_, err := j.conn.Exec(j.T.Context(), fmt.Sprintf(job, int(lockFor.Seconds())))
	j.Must(err)
}

// starve interrupts a process until it warns with a code, which must take starvedFor. The next comparison stays
// held.
func (j *lockingJob) starve(process *harness.Relay, code string) {
	j.T.Helper()
	j.AwaitHold(j.held)
	began := time.Now()
	j.interrupt(0)
	for harness.Lines(process.Log(), "level=WARN", "code="+code, "keeps restarting", jobSession) == 0 {
		if time.Since(began) > starvedFor+sandbox.Stretch(30*time.Second) {
			j.T.Fatalf("no warning after %d restarts in %s", strings.Count(process.Log(), fixture.GivingWay), time.Since(began))
		}
		j.interrupt(0)
		j.AwaitHold(j.held)
	}
	if took := time.Since(began); took < starvedFor {
		j.T.Errorf("the warning comes after %s", took)
	}
}

func (j *lockingJob) end() {
	j.PGProxy.OnPg(nil)
	j.PGProxy.Release()
}

func TestWorkThatKeepsRestartingSaysWhy(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	for name, work := range map[string]func(*fixture.Scene){
		"automatic repair": func(s *fixture.Scene) {
			s.LoseSlot(2)
			job := newLockingJob(s)
			s.Relay = s.Start(fixture.Healing, fixture.NoAudit)
			job.starve(s.Relay, "repair_failed")
			status := harness.Answer(s.World, "status", "--json")
			harness.Says(s.T, "status", status, "repair_failed", jobSession, "pause the job")
			if strings.Contains(status, "wait: ") {
				s.T.Errorf("status advises to wait:\n%s", status)
			}
			s.Expect(1, nil, "repair", "--yes") // the relay still has the repair's lock
			job.end()
			s.Relay.WaitLog("code=slot_repaired")
			s.AwaitActive()
			s.WaitConfirmed()
			s.Expect(0, nil, "status")
		},
		"sweep": func(s *fixture.Scene) {
			eraseLedger(s)
			job := newLockingJob(s)
			s.Relay = s.Start("--listen=127.0.0.1:0", fixture.AuditOften)
			job.starve(s.Relay, "audit_stale")
			harness.Says(s.T, "status", harness.Answer(s.World, "status", "--json"), "audit_stale", jobSession, "pause the job")
			awaitPage(s, "/metrics", "relay_audit_stale 1\n")
			job.end()
			awaitPage(s, "/metrics", "relay_audit_stale 0\n")
			s.Await(`NOT EXISTS (SELECT FROM relay_state.slots WHERE section = 'audit' AND value ? 'restarts')`)
		},
		"command": func(s *fixture.Scene) {
			s.LoseSlot(2)
			job := newLockingJob(s)
			repair := s.StartCommand("repair", "--yes")
			job.starve(repair, "keeps_restarting")
			s.HasRecordedNoFailure()
			job.end()
			s.EndsWith(repair, 0)
		},
		"three long migrations": func(s *fixture.Scene) {
			s.LoseSlot(2)
			job := newLockingJob(s)
			// The migrations outlast the limit together. The work between them takes about 8 s, and must stay far below it.
			const migration = 16 * time.Second
			s.Limits.Starved = 2*migration - time.Second
			s.Relay = s.Start(fixture.Healing, fixture.NoAudit)
			for _, lockFor := range []time.Duration{migration, migration, 0} {
				job.interrupt(lockFor)
			}
			job.end()
			s.Relay.WaitLog("code=slot_repaired")
			s.HasRecordedNoFailure()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := fixture.NewScene(t, harness.Config{Postgres: harness.OwnPostgres(t, nil)})
			s.Deliver(3, fixture.NoAudit)
			s.Limits.Starved = starvedFor
			work(s)
			s.ExpectIDs(fixture.EventIDs(1, s.Written))
		})
	}
}
