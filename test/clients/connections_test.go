package clients

import (
	"fmt"
	"slices"
	"strings"
)

// The role's limit leaves the second replica of a rollout two connections for four partitions. That replica must become
// ready, or the rollout would never end, and must name exactly the partitions whose events then wait.
func fewerConnectionsThanPartitions(s *site) {
	const (
		unread   = "; this replica does not read "
		sessions = `(SELECT count(*) FROM pg_stat_activity WHERE usename = $1) = $2`
	)
	role, login := s.narrowRole()
	limit := func(connections int) { s.Exec(fmt.Sprintf(`ALTER ROLE %s CONNECTION LIMIT %d`, role, connections)) }
	limit(s.partitions + 2)
	former := s.replica(login)
	s.awaitLog(former, ready)
	next := s.replica(login, "ON_READY=1")
	s.awaitLog(next, "told the probe")
	s.Await(sessions, role, s.partitions+2)
	s.awaitLog(next, unread)
	limit(2)
	s.terminate(former)

	for i, durable := range s.durables() {
		s.publishOf(s.aggregateIn(i), durable, "works")
	}
	s.Await(`(SELECT count(*) FROM effects) = 2`)
	handled := strings.Fields(s.Text(`SELECT string_agg(id, ' ') FROM effects`))
	waiting := slices.DeleteFunc(s.durables(), func(durable string) bool { return slices.Contains(handled, durable) })
	s.awaitLog(next, unread+strings.Join(waiting, ", ")+"\n")

	withoutAny := s.replica(login)
	s.awaitLog(withoutAny, "too many connections")
	s.terminate(withoutAny)
	s.expectLines(withoutAny, unread, 0)

	limit(s.partitions)
	s.awaitIdle()
	s.expectRows(`SELECT id FROM effects ORDER BY id`, s.durables()...)
}

// The pool takes the role's only connection, and the heartbeats need the spare one. Later the replica loses all.
func noSpareConnectionInGo(s *site) {
	s.partitions = 4
	role, login := s.narrowRole()
	s.Exec(`GRANT ALL ON ALL TABLES IN SCHEMA public TO ` + role + `; ALTER ROLE ` + role + ` CONNECTION LIMIT 1`)
	s.publish("first")
	replica := s.replica(login)
	s.awaitLog(replica, "takes up no other work consumer=shipping partitions=[]")
	s.expectRows(`SELECT id FROM effects`)
	s.Exec(`ALTER ROLE ` + role + ` CONNECTION LIMIT -1`)
	s.expectEffects("first")

	s.Exec(`ALTER ROLE ` + role + ` CONNECTION LIMIT 0`)
	s.Exec(`SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = $1`, role)
	s.awaitLog(replica, "partitions=\"["+strings.Join(s.durables(), " ")+"]")
}
