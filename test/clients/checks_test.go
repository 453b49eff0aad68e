package clients

import "strconv"

// Both periodic checks read inbox_consumers. If each outlasts the other's interval, one of them is always due.
func eventBetweenSlowChecks(s *site) {
	s.awaitLog(s.replica(), ready)
	s.Exec(`ALTER TABLE inbox_consumers RENAME TO quick;
		CREATE VIEW inbox_consumers AS SELECT * FROM quick WHERE (SELECT true FROM pg_sleep(5.5))`)
	s.Await(`EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep')`)
	s.publish("next")
	s.expectEffects("next")
}

// The loops that wait for another loop's retry lose their connections meanwhile. Each notices that before it fetches,
// because a message that it could not handle would stop its partition until JetStream delivers it again.
func connectionsBreakDuringARetry(s *site) {
	const waiting = `FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'replica'
		AND state = 'idle' AND state_change < now() - interval '6 s'` // a package tests a connection after five
	s.Exec(closeGate)
	s.awaitLog(s.replica("TIMEOUT=3600", "PGAPPNAME=replica"), ready)
	s.requestRetryOf("waits at the gate")
	s.Await(`EXISTS (SELECT ` + atTheGate + `)`)
	s.Await(`(SELECT count(*) `+waiting+`) = $1`, s.partitions-1)
	s.Exec(`SELECT pg_terminate_backend(pid, 30000) ` + waiting)

	for i := range s.partitions {
		s.publishOf(s.aggregateIn(i), strconv.Itoa(i), "works")
	}
	s.Exec(openGate)
	for _, durable := range s.durables() {
		if deliveries := s.awaitAcksOf(durable).Delivered.Consumer; deliveries != 1 {
			s.T.Errorf("%s has had %d deliveries of its one event", durable, deliveries)
		}
	}
}
