package clients

import "github.com/relay/relay/inbox"

// expectUnreadyUntil demands that a replica logs a refusal and stays unready, until a statement removes the cause.
func (s *site) expectUnreadyUntil(remedy, refusal string, env ...string) {
	s.T.Helper()
	const called = "told the probe"
	s.publish("first")
	replica := s.replica(append(env, "ON_READY=1")...)
	s.awaitLines(replica, refusal, 2)
	s.expectLines(replica, called, 0)
	s.expectLines(replica, ready, 0)
	s.Exec(remedy)
	s.awaitLog(replica, called)
	s.expectEffects("first")
	s.expectRows(`SELECT event_id FROM processed_events`, "first")
}

// PostgreSQL refuses a DELETE inside WITH on a table with such a rule.
func refusedClaim(s *site) {
	s.Exec(inbox.DDL())
	s.Exec(`CREATE RULE archive AS ON DELETE TO inbox_dead DO ALSO INSERT INTO members VALUES (old.attempts)`)
	s.expectUnreadyUntil(`DROP RULE archive ON inbox_dead`, "DO ALSO rules are not supported")
}

func lateGrant(s *site) {
	role, login := s.narrowRole()
	s.Exec(`REVOKE DELETE ON inbox_dead FROM ` + role)
	s.expectUnreadyUntil(`GRANT DELETE ON inbox_dead TO `+role, "permission denied for table inbox_dead", login)
}

// Only the search of inbox_held calls that function.
func refusedSearch(s *site) {
	role, login := s.narrowRole()
	s.Exec(`GRANT ALL ON inbox_held TO ` + role + `; REVOKE EXECUTE ON FUNCTION clock_timestamp FROM PUBLIC`)
	s.expectUnreadyUntil(`GRANT EXECUTE ON FUNCTION clock_timestamp TO PUBLIC`, "permission denied for function", login)
}
