package clients

import (
	"regexp"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// expectRefusal demands that a replica exits with an error that has a text, before it has fetched a message.
func (s *site) expectRefusal(text string, env ...string) {
	s.T.Helper()
	replica := s.replica(env...)
	if code := s.exitCode(replica); code != 1 {
		s.T.Errorf("%s: exit code %d", text, code)
	}
	errorLines := regexp.MustCompile(`(?m)^[\w.]*Error: .*`).FindAllString(replica.Tail(), -1) // without quoted source
	harness.Says(s.T, "the error", strings.Join(errorLines, "\n"), text)
	s.expectLines(replica, "has stopped: ", 1)
	for info := range s.Stream().ListConsumers(s.T.Context()).Info() {
		if info.Delivered.Consumer > 0 {
			s.T.Errorf("%s: the replica has fetched a message", text)
		}
	}
}

func wrongArguments(s *site) {
	s.publish("waiting")
	for setting, text := range map[string]string{
		"CONSUMER=ship.ping":             "want a name without",
		"SUBJECTS=":                      "at least one subject",
		"SUBJECTS=outbox.>.placed":       "is no NATS subject",
		"SUBJECTS=outbox.*.a outbox.b.>": "overlap",
		"SUBJECTS=order.placed":          "is not in the stream OUTBOX",
		"ATTEMPTS=0":                     "attempts",
		"CONCURRENCY=0":                  "concurrency",
		"CONCURRENCY=1.5":                "concurrency",
		"TIMEOUT=0":                      "timeout",
		"PRUNE_HOURS=-1":                 "max_age",

		"DATABASE_URL=postgresql+psycopg://u:secret@" + s.PGProxy.Addr():  "want postgres://",
		"DATABASE_URL=postgres://127.0.0.1:se/secret@" + s.PGProxy.Addr(): "want postgres://",
		"NATS_URL=http://shipping:secret@" + s.NATSProxy.Addr():           "want nats://",
	} {
		s.expectRefusal(text, setting)
	}
}

func wrongTables(s *site) {
	s.publish("waiting")
	for rest, text := range map[string]string{
		`event_id text`: "no unique key",
		`event_id text, PRIMARY KEY (consumer, event_id, processed_at)`:        "no unique key",
		`event_id text UNIQUE, PRIMARY KEY (consumer, event_id)`:               "a key without consumer",
		`event_id uuid, PRIMARY KEY (consumer, event_id)`:                      "type uuid",
		`event_id text, tenant int NOT NULL, PRIMARY KEY (consumer, event_id)`: "tenant",
	} {
		s.Exec(`CREATE TABLE processed_events (consumer text, processed_at timestamptz DEFAULT now(), ` + rest + `)`)
		s.expectRefusal(text)
		s.expectRows(`SELECT tablename FROM pg_tables WHERE tablename LIKE 'inbox%'`)
		s.Exec(`DROP TABLE processed_events`)
	}
	s.Exec(`CREATE VIEW inbox_dead AS SELECT 1`)
	s.expectRefusal("missing tables: processed_events, inbox_horizons; PostgreSQL refuses to create them")
	s.Exec(`ALTER DATABASE ` + fixture.Ident(s.Conn.Config().Database) + ` SET search_path = misspelt`)
	s.expectRefusal("missing tables: processed_events, inbox_dead, inbox_horizons; " +
		"the search_path has no schema that exists and that this role may use")
}

// The column takes the trial claims, but no UUID. A dead letter for each event would cost them their order.
func shortColumnForIDs(s *site) {
	s.Exec(inbox.DDL())
	s.Exec(`ALTER TABLE processed_events ALTER event_id TYPE varchar(20)`)
	s.impatientConsumer()
	ids := fixture.EventIDs(1, 3)
	s.publish(ids...)
	replica := s.replica("ATTEMPTS=1")
	s.awaitLines(replica, "value too long", 2)
	s.expectDead()
	s.Exec(`ALTER TABLE processed_events ALTER event_id TYPE text`)
	s.expectEffects(ids...)
	s.expectDead()
}

func wrongConsumers(s *site) {
	s.publish("waiting")
	for text, config := range map[string]jetstream.ConsumerConfig{
		"pinned":             inbox.ConsumerConfig("shipping"),
		"max_deliver":        {MaxDeliver: 2},
		"headers_only":       {HeadersOnly: true},
		"ack_policy":         {AckPolicy: jetstream.AckAllPolicy},
		"inactive_threshold": {InactiveThreshold: time.Hour},
		"max_expires":        {MaxRequestExpires: time.Second / 2},
	} {
		config.Durable = "shipping"
		_, err := s.JS.CreateConsumer(s.T.Context(), "OUTBOX", config)
		s.Must(err)
		s.expectRefusal(text)
		s.Must(s.JS.DeleteConsumer(s.T.Context(), "OUTBOX", "shipping"))
	}
}

// The missing tables must join the one that has the ids, instead of hiding it.
func tableInALaterSchema(s *site) {
	s.Exec(inbox.DDL())
	s.Exec(`DROP TABLE inbox_horizons; INSERT INTO processed_events VALUES ('shipping', 'handled');
		CREATE SCHEMA AUTHORIZATION CURRENT_USER`)
	s.publish("handled", "new")
	s.replica()
	s.expectEffects("new")
}

// If a service that has pruned said that it never has, verify would count its old events as lost.
func registration(s *site) {
	serve := func(id string, registered ...string) {
		s.publish(id)
		replica := s.replica()
		s.awaitIdle()
		s.terminate(replica)
		s.expectRows(`DELETE FROM inbox_horizons WHERE pruned_before IS NULL RETURNING consumer`, registered...)
	}
	serve("of a new service", "shipping")
	s.Exec(`DELETE FROM processed_events`)
	serve("of a service with acks and no ids")
	s.Must(s.JS.DeleteConsumer(s.T.Context(), "OUTBOX", "shipping"))
	serve("of a service with ids and no acks")
}

// A repair's copy would renew its id, which this role may not.
func roleWithoutUpdate(s *site) {
	_, login := s.narrowRole()
	s.publish("first")
	s.replica(login)
	s.expectEffects("first")
	repaired := event("first")
	repaired.Header.Set(outbox.HeaderRepaired, "true")
	s.publishMsg(repaired)
	s.publish("next")
	s.expectEffects("first", "next")
}

func droppedInbox(s *site) {
	const advice = "if the effects still exist, restore the tables, and neither redeliver nor recreate the consumer"
	s.publish("first")
	replica := s.replica()
	s.expectEffects("first")
	s.terminate(replica)
	s.expectLines(replica, advice, 0)

	s.Exec(`DROP TABLE ` + s.Text(`SELECT string_agg(tablename, ', ') FROM pg_tables WHERE tablename ~ '^(inbox|processed)_'`))
	s.publish("next")
	replica = s.replica()
	s.expectEffects("first", "next")
	s.terminate(replica)
	s.expectLines(replica, advice, 1)
}
