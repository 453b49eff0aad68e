package clients

import (
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/harness"
)

func TestInAPythonApplication(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	service := python(t, "testdata/application.py")
	onSite(t, "first cause", service, func(s *site) { firstCause(s, ", in divide") })
	onSite(t, "line of a timeout", service, func(s *site) {
		replica := s.replica(`OPTIONS={"timeout": 1}`)
		s.expectOutcomes(outcomes{"hangs": "exceeded its timeout"})
		s.awaitLog(replica, ", in play")
	})
	onSite(t, "open blocks", service, func(s *site) {
		s.replica()
		s.expectOutcomes(outcomes{"ends its blocks": takesEffect, "leaves a savepoint open": "await each of them"})
		s.expectOutcomes(outcomes{"leaves a pipeline open": "a pipeline"})
	})
	onSite(t, "instrumentation", service, func(s *site) {
		replica := s.replica()
		s.expectOutcomes(outcomes{
			"forgets an await":          "await each of them",
			"forgets the await of many": "await each of them",
			"calls commit":              "ProgrammingError",
			"calls rollback":            "ProgrammingError",
			"sets a row factory":        takesEffect,
			"uses the row factory":      takesEffect,
		})
		s.awaitLines(replica, "span INSERT True", 6)
	})
	onSite(t, "proxy of a tracer", python(t, "testdata/traced.py"), func(s *site) {
		s.publish("first", "next")
		replica := s.replica()
		s.expectEffects("first", "next")
		s.awaitLines(replica, "span INSERT INTO effects", 2)
	})
}

func TestInATypeScriptApplication(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	service := typescript(t, "testdata/application.mts")
	onSite(t, "first cause", service, func(s *site) {
		firstCause(s, "at divide (")
		s.expectOutcomes(outcomes{"commits through Drizzle": "must not commit"})
	})
	onSite(t, "listener for rejections", service, func(s *site) {
		s.replica()
		s.expectOutcomes(outcomes{"forgets an await": "await each of them", "works": takesEffect})
	})
	onSite(t, "long integers", service, func(s *site) { longIntegers(s) })
	onSite(t, "long integers four at once", service, func(s *site) { longIntegers(s, fourAtOnce) })
}

// The log has the frame of the failed statement, and no later error takes the first one out of the reason.
func firstCause(s *site, frame string) {
	const cause = "division by zero"
	replica := s.replica()
	s.expectOutcomes(outcomes{"fails": cause, "catches the error": cause})
	s.awaitLines(replica, frame, 2)
	s.expectOutcomes(outcomes{"hides the error": cause, "wraps the error": cause})
}

// Only a rounded integer gets the warning, and only the first. The manual's way gives the exact value.
func longIntegers(s *site, env ...string) {
	for _, e := range [][2]string{
		{"string", `{"note": "\" 741852963074185201 \\", "id": "741852963074185201"}`},
		{"exact", `{"id": 9007199254740991, "more": [1000000000000000000, 0.12345678901234567891, 1e30]}`},
		{"first", `{"id": -9007199254740993}`},
		{"second", `{"id": 741852963074185202}`},
		{"fails", `{}`},
	} {
		m := event(e[0])
		m.Header.Set(outbox.HeaderAggregateID, "one")
		m.Data = []byte(e[1])
		s.publishMsg(m)
	}
	replica := s.replica(env...)
	s.awaitLog(replica, "is a dead letter")
	s.awaitLog(replica, `has rounded an integer of event "first"`)
	if n := harness.Lines(replica.Tail(), "has rounded"); n != 1 {
		s.T.Errorf("%d warnings, want 1", n)
	}
	s.expectRows(`SELECT seen FROM effects ORDER BY n`,
		"741852963074185201", "9007199254740991", "-9007199254740993", "741852963074185202")
}
