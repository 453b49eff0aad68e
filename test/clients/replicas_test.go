package clients

import (
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
)

const (
	// slowFailure lets a hanging handler outlast the 12 s that a package gives its own statements.
	slowFailure = "TIMEOUT=14"
	staysDead   = "an event stays a dead letter"

	// waitsForARow holds while a session waits for the transaction of another replica.
	waitsForARow = `EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'transactionid')`
)

// calls returns how often a handler has run, also in transactions that were rolled back.
func (s *site) calls() int {
	s.T.Helper()
	calls, err := strconv.Atoi(s.Text(`SELECT CASE WHEN is_called THEN last_value ELSE 0 END FROM effects_n_seq`))
	s.Must(err)
	return calls
}

func (s *site) awaitCalls(calls int) {
	s.T.Helper()
	s.Await(`(SELECT is_called AND last_value >= $1 FROM effects_n_seq)`, calls)
}

func (s *site) expectCalls(want int) {
	s.T.Helper()
	if got := s.calls(); got != want {
		s.T.Errorf("the handler has run %d times, want %d", got, want)
	}
}

// requestRetryOf stores a dead letter with a request for its retry. As in event, the id is also the behaviour.
func (s *site) requestRetryOf(id string) {
	s.T.Helper()
	s.Exec(inbox.DDL())
	s.requestRetry("OUTBOX", placed, id)
	s.Exec(`UPDATE inbox_dead SET payload = $2 WHERE event_id = $1`, id, event(id).Data)
}

// contendForARetry returns two replicas, of which the first hangs in a retry, and the second waits for its row.
func (s *site) contendForARetry() (first, second *sandbox.Process) {
	s.T.Helper()
	s.requestRetryOf("hangs")
	second = s.replica(slowFailure, "READY_FILE="+s.readyFile())
	s.awaitLog(second, "waits for its file") // so that its start takes none of the first one's timeout
	first = s.replica(slowFailure)
	s.awaitCalls(1)
	s.Must(os.WriteFile(s.readyFile(), nil, 0o600))
	s.Await(waitsForARow)
	return first, second
}

// readyFile is the file for which the on_ready of a replica waits, if READY_FILE names it.
func (s *site) readyFile() string {
	if s.dir == "" {
		s.dir = s.T.TempDir()
	}
	return filepath.Join(s.dir, "ready")
}

// Each replica calls the handler once, and no new event overtakes either call. Nobody blames PostgreSQL.
func retryFailsSlowly(s *site) {
	first, second := s.contendForARetry()
	s.publish("next")
	s.awaitLog(first, staysDead)
	s.awaitCalls(2)
	s.expectRows(`SELECT id FROM effects`)
	s.expectEffects("next")
	s.expectCalls(3)
	s.expectRows(`SELECT attempts::text FROM inbox_dead WHERE reason LIKE '%exceeded its timeout%'`, "2")
	for _, replica := range []*sandbox.Process{first, second} {
		s.awaitLog(replica, staysDead)
		s.expectLines(replica, postgresIsSilent, 0)
	}
}

// The first replica cannot end its request, because the second has taken the row. It stops without waiting for that.
func stopDuringASlowRetry(s *site) {
	first, second := s.contendForARetry()
	s.publish("next")
	s.terminate(first)
	s.expectLines(first, staysDead, 1)
	s.expectEffects("next")
	s.expectRows(`SELECT attempts::text FROM inbox_dead`, "2")
	s.expectLines(first, postgresIsSilent, 0)
	s.expectLines(second, postgresIsSilent, 0)
}

// A replica without a rival ends the request of its failed retry before it stops.
func stopEndsAFailedRetry(s *site) {
	s.Exec(closeGate)
	s.requestRetryOf("waits at the gate")
	replica := s.replica("TIMEOUT=3600")
	s.Await(`EXISTS (SELECT ` + atTheGate + `)`)
	s.Must(replica.Signal(syscall.SIGTERM))
	s.Exec(`SELECT pg_cancel_backend(pid) ` + atTheGate)
	s.exitCode(replica)
	s.expectRows(`SELECT attempts::text FROM inbox_dead`, "2")
}

// failRetryBeforeAnOutage returns a function that lets the replica log in again, after its retry has failed.
func (s *site) failRetryBeforeAnOutage() (endOutage func()) {
	s.T.Helper()
	file := filepath.Join(s.T.TempDir(), "url")
	endOutage = func() { s.Must(os.WriteFile(file, []byte(s.Database), 0o600)) }
	endOutage()
	s.Exec(closeGate)
	s.requestRetryOf("waits at the gate")
	replica := s.replica("URL_FILE="+file, "TIMEOUT=3600")
	s.Await(`EXISTS (SELECT ` + atTheGate + `)`)
	s.Must(os.Remove(file))
	s.Exec(`SELECT pg_cancel_backend(pid) ` + atTheGate)
	s.awaitLog(replica, "cannot consume")
	s.expectLines(replica, staysDead, 1)
	return endOutage
}

// The replica remembers the failure, and does not call the handler again.
func outageAfterAFailedRetry(s *site) {
	endOutage := s.failRetryBeforeAnOutage()
	s.Exec(openGate)
	endOutage()
	s.publish("next")
	s.expectEffects("next")
	s.expectCalls(2)
	s.expectRows(`SELECT attempts::text FROM inbox_dead`, "2")
}

// During the outage a second replica ends the request, and the operator asks again. That is a new request.
func laterRequestForARetry(s *site) {
	endOutage := s.failRetryBeforeAnOutage()
	second := s.replica("TIMEOUT=1")
	s.Await(`EXISTS (SELECT FROM inbox_dead WHERE attempts = 2)`)
	s.terminate(second)
	s.Exec(openGate)
	_, err := inbox.AskRetryAll(s.T.Context(), s.Conn, "shipping", nil)
	s.Must(err)
	endOutage()
	s.Await(`NOT EXISTS (SELECT FROM inbox_dead WHERE attempts < 0)`)
	s.expectEffects("waits at the gate")
}

// An operator's open transaction has the dead letter. The service waits, and says so.
func retryBehindALock(s *site) {
	s.requestRetryOf("works")
	s.Exec(`ALTER TABLE effects ADD lock_timeout text DEFAULT current_setting('lock_timeout')`)
	operator := sandbox.Connect(s.T, s.Database)
	_, err := operator.Exec(s.T.Context(), `BEGIN; SELECT FROM inbox_dead FOR UPDATE`)
	s.Must(err)
	replica := s.replica("PGOPTIONS=-c lock_timeout=1min")
	s.Await(waitsForARow)
	s.awaitLog(replica, "an event waits for another session's lock")
	s.Must(operator.Close(s.T.Context()))
	s.Await(`NOT EXISTS (SELECT FROM inbox_dead)`)
	s.expectRows(`SELECT lock_timeout FROM effects`, "1min")
	s.expectLines(replica, "cannot consume", 0)
}

// The second replica takes the row while the first logs in again, so the dead letter must wait for its claim.
func lastAttemptFailsSlowly(s *site) {
	env := []string{"TIMEOUT=16", "ATTEMPTS=1", "LOGIN_MS=2000"}
	replicas := []*sandbox.Process{s.replica(env...), s.replica(env...)}
	for _, replica := range replicas {
		s.awaitLog(replica, ready)
	}
	s.publish("hangs", "behind")
	s.expectEffects("behind")
	s.expectDead("hangs")
	if calls := s.calls(); calls > 3 {
		s.T.Errorf("the handler has run %d times, want at most once in each replica for the hanging event", calls)
	}
	for _, replica := range replicas {
		s.expectLines(replica, postgresIsSilent, 0)
	}
}

// If the replica whose handlers hang kept the event, its fourth attempt would make a dead letter.
func hangingReplicaYields(s *site) {
	s.publish("hangs")
	s.awaitLog(s.replica("TIMEOUT=11", "ATTEMPTS=4"), ready)
	s.awaitCalls(1)
	s.replica(cured)
	s.expectEffects("hangs")
}

// With a higher max_ack_pending, a pause after each failure would starve the other events.
func failureDelaysNoUnorderedEvent(s *site) {
	config := s.impatientConsumer().CachedInfo().Config
	config.MaxAckPending = 100
	_, err := s.JS.UpdateConsumer(s.T.Context(), "OUTBOX", config)
	s.Must(err)
	s.publish("fails", "passes")
	s.replica()
	s.Await(`EXISTS (SELECT FROM effects WHERE id = 'passes')`)
}

// In Go, the pinned replica has all events until it stops, also if its handlers time out.
func pinnedReplicaKeepsItsEvents(s *site) {
	s.publish("hangs")
	hanging := s.replica("TIMEOUT=1", "ATTEMPTS=1000")
	s.awaitCalls(1)
	s.awaitLog(s.replica(cured), ready)
	s.awaitCalls(s.calls() + 2)
	s.expectRows(`SELECT id FROM effects`)
	s.terminate(hanging)
	s.expectEffects("hangs")
}

// Go commits the end of a request before the handler runs, so only one replica calls it.
func retryFailsSlowlyInGo(s *site) {
	s.requestRetryOf("hangs")
	s.replica(slowFailure)
	s.replica(slowFailure)
	s.Await(`EXISTS (SELECT FROM inbox_dead WHERE attempts > 0 AND reason <> 'no stock')`)
	s.publish("next")
	s.expectEffects("next")
	s.expectCalls(2)
}
