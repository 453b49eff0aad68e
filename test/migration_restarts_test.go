package test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// lockingJob locks the outbox whenever a comparison of relay has taken its snapshot, as it would if the table were large.
type lockingJob struct {
	*scene
	conn *pgx.Conn
	held <-chan struct{} // closed when the next snapshot is held
}

// starvedFor replaces the minute after which work that keeps giving way warns; TestRestarts of rowset checks the minute.
// It exceeds the 10 s or so of the first three restarts, so that the time decides, and not their number.
const starvedFor = 15 * time.Second

const jobSession = "(role 'postgres', application 'nightly job')"

func (s *scene) newLockingJob() *lockingJob {
	j := &lockingJob{scene: s, conn: connect(s.t, s.World)}
	j.holdNextSnapshot()
	return j
}

func (j *lockingJob) holdNextSnapshot() {
	hook, held := sandbox.HoldFirst(readOfSnapshot())
	j.held = held
	j.PGProxy.OnPg(hook)
}

// interrupt makes the held comparison give way, and keeps the lock for a time. The next comparison is held, too.
func (j *lockingJob) interrupt(lockFor time.Duration) {
	j.t.Helper()
	j.awaitHold(j.held)
	j.holdNextSnapshot()
	const job = `SET application_name = 'nightly job'; SET lock_timeout = '1min'; LOCK outbox; SELECT pg_sleep(%d)`
	_, err := j.conn.Exec(j.t.Context(), fmt.Sprintf(job, int(lockFor.Seconds())))
	j.must(err)
}

// starve interrupts a process until it warns with a code, which must take starvedFor. The next comparison stays
// held.
func (j *lockingJob) starve(process *harness.Relay, code string) {
	j.t.Helper()
	j.awaitHold(j.held)
	began := time.Now()
	j.interrupt(0)
	for lines(process.Log(), "level=WARN", "code="+code, "keeps restarting", jobSession) == 0 {
		if time.Since(began) > starvedFor+sandbox.Stretch(30*time.Second) {
			j.t.Fatalf("no warning after %d restarts in %s", strings.Count(process.Log(), givingWay), time.Since(began))
		}
		j.interrupt(0)
		j.awaitHold(j.held)
	}
	if took := time.Since(began); took < starvedFor {
		j.t.Errorf("the warning comes after %s", took)
	}
}

func (j *lockingJob) end() {
	j.PGProxy.OnPg(nil)
	j.PGProxy.Release()
}

func TestWorkThatKeepsRestartingSaysWhy(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	for name, work := range map[string]func(*scene){
		"automatic repair": func(s *scene) {
			s.loseSlot(2)
			job := s.newLockingJob()
			s.relay = s.Start(healing, noAudit)
			job.starve(s.relay, "repair_failed")
			status := answer(s.World, "status", "--json")
			says(s.t, "status", status, "repair_failed", jobSession, "pause the job")
			if strings.Contains(status, "wait: ") {
				s.t.Errorf("status advises to wait:\n%s", status)
			}
			s.expect(1, nil, "repair", "--yes") // the relay still has the repair's lock
			job.end()
			s.relay.WaitLog("code=slot_repaired")
			s.awaitActive()
			s.WaitConfirmed()
			s.expect(0, nil, "status")
		},
		"sweep": func(s *scene) {
			s.eraseLedger()
			job := s.newLockingJob()
			s.relay = s.Start("--listen=127.0.0.1:0", auditOften)
			job.starve(s.relay, "audit_stale")
			says(s.t, "status", answer(s.World, "status", "--json"), "audit_stale", jobSession, "pause the job")
			s.awaitPage("/metrics", "relay_audit_stale 1\n")
			job.end()
			s.awaitPage("/metrics", "relay_audit_stale 0\n")
			s.await(`NOT EXISTS (SELECT FROM relay_state.slots WHERE section = 'audit' AND value ? 'restarts')`)
		},
		"command": func(s *scene) {
			s.loseSlot(2)
			job := s.newLockingJob()
			repair := s.StartCommand("repair", "--yes")
			job.starve(repair, "keeps_restarting")
			s.hasRecordedNoFailure()
			job.end()
			s.endsWith(repair, 0)
		},
		"three long migrations": func(s *scene) {
			s.loseSlot(2)
			job := s.newLockingJob()
			// The migrations outlast the limit together. The work between them takes about 8 s, and must stay far below it.
			const migration = 16 * time.Second
			s.Limits.Starved = 2*migration - time.Second
			s.relay = s.Start(healing, noAudit)
			for _, lockFor := range []time.Duration{migration, migration, 0} {
				job.interrupt(lockFor)
			}
			job.end()
			s.relay.WaitLog("code=slot_repaired")
			s.hasRecordedNoFailure()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t, harness.Config{Postgres: ownPostgres(t, nil)})
			s.deliver(3, noAudit)
			s.Limits.Starved = starvedFor
			work(s)
			s.ExpectIDs(eventIDs(1, s.written))
		})
	}
}
