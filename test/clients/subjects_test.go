package clients

import (
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/harness"
)

// A new replica leaves the filter alone, and prints the command. An old one then gets an event of the new subject.
func newSubject(s *site) {
	const both = "SUBJECTS=" + placed + " outbox.*.cancelled"
	old := s.replica()
	s.awaitIdle()
	upgraded := s.replica(both)
	s.awaitLog(upgraded, "which its filter lacks; if that is intended, or you are removing the subject, change")
	s.terminate(upgraded)
	config := s.awaitIdle().Config
	if config.FilterSubject != placed {
		s.T.Fatalf("the replica has changed the filter: %+v", config)
	}
	command := regexp.MustCompile(`nats consumer edit OUTBOX shipping (.*)`).FindStringSubmatch(upgraded.Tail())
	if command == nil {
		s.T.Fatal("the log has no command")
	}
	flags := harness.Execute(s.T, ".", "sh", "-c", "echo "+command[1])
	config.FilterSubject = ""
	config.FilterSubjects = strings.Fields(strings.ReplaceAll(flags, "--filter=", ""))
	_, err := s.JS.UpdateConsumer(s.T.Context(), "OUTBOX", config)
	s.Must(err)

	m := event("new subject")
	m.Subject = cancelled
	s.publishMsg(m)
	s.publish("old subject")
	s.expectEffects("old subject")
	s.retryAll()
	s.expectRows(`SELECT event_id FROM inbox_dead WHERE reason LIKE 'no handler%later events%' AND attempts = 2`,
		"new subject")

	s.terminate(old)
	upgraded = s.replica(both)
	s.retryAll()
	s.expectEffects("old subject", "new subject")
	if strings.Contains(upgraded.Tail(), "filter lacks") {
		s.T.Error("the replica warns of a filter that has its subjects")
	}
}

// Neither the history nor a repair's copy of it has an effect, also with a recreated JetStream consumer.
func startTime(s *site, subjects string) {
	s.publish("history")
	start := time.Now().Truncate(time.Second).Add(time.Second)
	s.Await(`clock_timestamp() > $1`, start)
	for id, committed := range map[string]time.Time{"repaired": start.Add(-time.Millisecond), "new": start} {
		m := event(id)
		m.Header.Set(outbox.HeaderCommittedAt, committed.UTC().Format(time.RFC3339Nano))
		s.publishMsg(m)
	}
	s.replica("SUBJECTS="+subjects, fmt.Sprint("START=", start.Unix()))
	s.expectEffects("new")
	s.Must(s.JS.DeleteConsumer(s.T.Context(), "OUTBOX", s.durable()))
	s.publish("backlog")
	s.expectEffects("new", "backlog")
	s.expectDead()
}
