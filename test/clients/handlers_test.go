package clients

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
)

// Two replicas create the tables and the JetStream consumer at once.
func orderAndDuplicates(s *site) {
	ids := fixture.EventIDs(1, 40)
	s.publish(ids...)
	s.publish(ids[3], ids[0])
	s.replica("SUBJECTS=outbox.order.>")
	s.replica("SUBJECTS=outbox.order.>")
	s.expectEffects(ids...)
}

func consumerOfTheManual(s *site) {
	s.replica("SUBJECTS=outbox.order.>")
	created := s.awaitIdle().Config
	byTheManual := created
	block := reference.BlockWith(s.T, reference.ManualPage(s.T, "any-language.md"), "durable_name")
	s.Must(json.Unmarshal([]byte(block), &byTheManual))
	if difference := cmp.Diff(byTheManual, created); difference != "" {
		s.T.Errorf("the consumer differs from the manual's:\n%s", difference)
	}
}

// No mistake leaves an effect, in a delivery or in a retry. A corrected handler then gives each event its one effect.
func mistakes(s *site) {
	reasons := map[string]string{
		"fails":                 "stock",
		"catches an error":      "has caught its error",
		"commits":               "must not commit",
		"rolls back":            "has ended its transaction",
		"rolls back and writes": "the statement is refused",
		"begins again":          "the commit has failed",
		"throws something else": "Rollback",
		"fails at the commit":   "deferred_id_key",
		"forgets an await":      "await each of them",
		"fails beside a task":   "division by zero",

		"forgets an await and fails":       "no such customer",
		"forgets the await of a bad value": "statement",
	}
	failing := slices.Sorted(maps.Keys(reasons))
	harmless := []string{"leaves a task", "wakes the tasks", "uses a savepoint"}
	s.publish(failing...)
	s.publish(harmless...)
	replica := s.replica("ATTEMPTS=1")
	expectFailures := func(attempts string) {
		s.expectEffects(harmless...)
		s.expectDead(failing...)
		s.expectRows(`SELECT DISTINCT attempts::text FROM inbox_dead`, attempts)
		for id, reason := range reasons {
			harness.Says(s.T, id, s.Text(`SELECT reason FROM inbox_dead WHERE event_id = $1`, id), reason)
		}
	}
	expectFailures("1")
	s.retryAll()
	expectFailures("2")

	s.terminate(replica)
	s.replica(cured)
	s.replica(cured)
	s.retryAll()
	s.expectEffects(append(harmless, failing...)...)
	s.expectDead()
}

func mistakesBehindPgBouncer(s *site) {
	s.Exec(`CREATE SCHEMA shipping; SET search_path = shipping, public;
		ALTER ROLE CURRENT_USER IN DATABASE ` + fixture.Ident(s.Conn.Config().Database) + ` SET search_path = shipping, public`)
	s.Database = sandbox.Pooled(s.T, s.Database)
	mistakes(s)
	s.expectRows(`SELECT schemaname FROM pg_tables WHERE tablename = 'processed_events'`, "shipping")
}

func attempts(s *site) {
	s.publish("fails", "is permanent", "next")
	s.replica("ATTEMPTS=3")
	s.expectEffects("next")
	s.expectRows(`SELECT event_id || ' ' || attempts FROM inbox_dead ORDER BY 1`, "fails 3", "is permanent 1")
	s.expectRows(`SELECT event_id FROM processed_events ORDER BY processed_at`, "fails", "is permanent", "next")
}

// The deliveries to an earlier replica count, but the handler gets its turn even beyond the limit.
func defaultAttempts(s *site) {
	consumer := s.impatientConsumer()
	serveAfter := func(id string, deliveries uint64) {
		s.publish(id)
		for delivered := uint64(0); delivered < deliveries; {
			m, err := consumer.Next()
			s.Must(err)
			meta, err := m.Metadata()
			s.Must(err)
			delivered = meta.NumDelivered
			s.Must(m.Nak())
		}
		replica := s.replica()
		s.awaitIdle()
		s.terminate(replica)
	}
	serveAfter("fails", 598)
	s.expectRows(`SELECT attempts::text FROM inbox_dead`, "600")
	serveAfter("works", 601)
	s.expectEffects("works")
}

// A handler waits for another system, waits for a lock, or blocks the process until PostgreSQL has ended its session.
func timeouts(s *site) {
	slow := []string{"hangs", "waits at the gate", "blocks"}
	s.Exec(closeGate)
	s.publish(slow...)
	s.replica("ATTEMPTS=1", "TIMEOUT=1")
	s.expectEffects()
	s.expectRows(`SELECT event_id FROM inbox_dead WHERE reason LIKE '%exceeded its timeout%' ORDER BY stream_sequence`, slow...)
	reason := s.Text(`SELECT reason FROM inbox_dead WHERE event_id = 'waits at the gate'`)
	harness.Says(s.T, "the reason", reason, "has not answered its statement")
}

// Text that is not ASCII and a header Status reach the handler, also through a dead letter. No message blocks the next.
func oddMessages(s *site) {
	for _, id := range []string{"o'b%s$1", "is permanent"} {
		m := event(id)
		m.Subject = "outbox.büro.placed"
		m.Header.Set(outbox.HeaderAggregateID, "Zürich 李")
		m.Header.Set("Status", "408")
		s.publishMsg(m)
	}
	s.publishMsg(&nats.Msg{Subject: placed})
	s.publish("nul\x00id", strings.Repeat("x", 3000))
	binary := event("binary")
	binary.Data = []byte{0xff, 0, 0xfe}
	s.publishMsg(binary)

	replica := s.replica("SUBJECTS=>")
	s.expectEffects("o'b%s$1")
	s.expectDead("is permanent", "OUTBOX message 3", "OUTBOX message 4", "OUTBOX message 5", "binary")
	dead, err := inbox.Dead(s.T.Context(), s.Conn, "shipping", 10)
	s.Must(err)
	slices.SortFunc(dead, func(a, b inbox.DeadEvent) int { return int(a.StreamSequence) - int(b.StreamSequence) })
	if dead[0].AggregateID != "Zürich 李" || !bytes.Equal(dead[4].Data, binary.Data) {
		s.T.Errorf("relay reads the dead letters as %+v", dead)
	}
	s.terminate(replica)
	s.replica("SUBJECTS=outbox.*.placed", cured)
	s.retryAll()
	s.expectRows(`SELECT id FROM effects WHERE seen LIKE 'outbox.%büro.placed Zürich 李 408' ORDER BY n`, "o'b%s$1", "is permanent")
}

// The claim is sent with BEGIN, so the client quotes its values, including the fingerprint.
func quotedValues(s *site) {
	ids := []string{`a'; --`, `b\'c\`, `c $1 $2 $& $$`, `d %s %(x)s %% {row}`, `e 李😀`}
	all := strings.Join(ids, "")
	for _, id := range slices.Concat(ids, ids) {
		m := event(id)
		m.Header.Set(outbox.HeaderAggregateID, all)
		m.Header.Set(outbox.HeaderPosition, "orders@1 0/1 0")
		s.publishMsg(m)
	}
	s.publishOf(all, all, "is permanent")
	s.replica()
	s.expectEffects(ids...)
	s.expectRows(`SELECT event_id FROM processed_events WHERE length(fingerprint) = 24 ORDER BY 1`, ids...)
	s.expectRows(`SELECT event_id FROM processed_events JOIN inbox_dead USING (consumer, event_id)`, all)
}

// nats.go refuses to send this name. Python's client skips such a header, and TypeScript's refuses them all.
func unreadableHeader(s *site) {
	const headers = "NATS/1.0\r\nNats-Msg-Id: odd\r\nno name: 1\r\n\r\n"
	conn, err := new(net.Dialer).DialContext(s.T.Context(), "tcp", s.NC.ConnectedAddr())
	s.Must(err)
	defer conn.Close()
	const login = `CONNECT {"user": "admin", "pass": "secret", "headers": true}`
	subject := s.partitioned(placed, s.aggregate)
	_, err = fmt.Fprintf(conn, "%s\r\nHPUB %s %d %d\r\n%s1\r\n", login, subject, len(headers), len(headers)+1, headers)
	s.Must(err)
	s.WaitCount(1)
	s.replica()
	if strings.HasSuffix(s.service.script, ".py") {
		s.expectEffects("odd")
		return
	}
	s.expectEffects()
	s.expectRows(`SELECT event_id FROM inbox_dead WHERE reason LIKE '%unreadable headers%'`, "OUTBOX message 1")
}

// The runbook says to search the log for these phrases, and for the aggregate.
func logOfAFailure(s *site) {
	s.publish("fails", "hangs")
	replica := s.replica("ATTEMPTS=2", "TIMEOUT=3600")
	s.awaitLog(replica, "an event is a dead letter")
	s.awaitLog(replica, "a handler is slow")
	harness.Says(s.T, "the log", strings.ReplaceAll(replica.Tail(), `"`, "'"),
		"an event failed, trying again: event_id='fails' aggregate_id='order-1'",
		"an event is a dead letter: event_id='fails' aggregate_id='order-1'",
		"a handler is slow: event_id='hangs' aggregate_id='order-1'",
		s.service.script)
}

// A replay has deleted the ids of two dead letters. One event comes again before its retry, and one after it.
func deadLetterComesAgain(s *site) {
	s.publish("fails", "is permanent")
	replica := s.replica("ATTEMPTS=1")
	s.expectEffects()
	s.terminate(replica)
	s.Exec(`DELETE FROM processed_events`)
	s.publish("fails")
	s.replica(cured)
	s.expectEffects("fails")
	s.retryAll()
	s.publish("is permanent")
	s.expectEffects("fails", "is permanent")
}

// The events come from a relay, verify finds a lost effect, and the service serves its redelivery.
func commandsOfRelay(s *site) {
	s.MustDo("outbox", "create")
	s.MustDo("slot", "create")
	s.Exec(`ALTER TABLE outbox ALTER aggregate_id SET DEFAULT 'order-1'`)
	s.Deliver(3, s.subjectFlag())
	s.replica("SUBJECTS=outbox.a", "START=1")
	ids := fixture.EventIDs(1, 3)
	s.expectEffects(ids...)
	s.Exec(`WITH lost AS (DELETE FROM effects WHERE id = $1) DELETE FROM processed_events WHERE event_id = $1`, ids[0])
	inboxURL := "--inbox-url=" + s.Database
	harness.Says(s.T, "verify", harness.Answer(s.World, "verify", "--json", inboxURL, s.subjectFlag()), `"lost": 1`)
	s.MustDo("inbox", "redeliver", "--consumer=shipping", inboxURL)
	s.Await(`NOT EXISTS (SELECT FROM inbox_dead)`)
	s.expectEffects(ids[1], ids[2], ids[0])
	s.MustDo("verify", inboxURL, s.subjectFlag())
}
