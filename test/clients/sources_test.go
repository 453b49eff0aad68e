package clients

import (
	"strconv"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// fromSlot returns an event as a relay on that slot would send it.
func fromSlot(slot, id, payload string) *nats.Msg {
	m := event(id)
	m.Data = []byte(strconv.Quote(payload))
	m.Header.Set(outbox.HeaderPosition, slot+"@7 0/16B3748 0")
	m.Header.Set(outbox.HeaderCommittedAt, "2026-01-02T03:04:05.12345Z")
	return m
}

// Two producers have serial ids. All languages must store the same bytes, because one can take over from another.
func twoSources(s *site) {
	uuid := fixture.EventID(1)
	later := fromSlot("returns", "2", "same")
	later.Header.Set(outbox.HeaderCommittedAt, "2026-01-02T03:04:05.123451Z")
	repaired := fromSlot("moved"+outbox.RepairSuffix, "2", "same")
	repaired.Header.Set(outbox.HeaderRepaired, "true")
	repaired.Header.Set(outbox.HeaderCommittedAt, "2026-01-02T03:04:00Z")
	for _, m := range []*nats.Msg{
		fromSlot("orders", "1", "Zürich"), fromSlot("orders", "2", "same"), fromSlot("orders", uuid, "one"),
		// These are other events.
		fromSlot("returns", "1", "other"), later,
		// These are duplicates.
		fromSlot("returns", "1", "other"), fromSlot("moved", "1", "Zürich"), repaired,
		fromSlot("orders"+outbox.RepairSuffix, "1", "changed"), fromSlot("returns", uuid, "other"),
	} {
		s.publishMsg(m)
	}
	s.replica()
	s.expectEffects("1", "2", uuid)
	s.expectDead("1 from returns@7", "2 from returns@7")
	harness.Says(s.T, "the reason", s.Text(`SELECT min(reason) FROM inbox_dead`), `another source has issued the id "1"`,
		"after later events")
	s.expectRows(`SELECT encode(fingerprint, 'hex') FROM processed_events WHERE fingerprint IS NOT NULL AND event_id <> '2'`,
		"b4e680f4a4dfb34be6b13927248f7b4c0006475ef64ed57a")

	s.retryAll()
	s.Await(`NOT EXISTS (SELECT FROM inbox_dead)`)
	s.publishMsg(later)
	s.expectEffects("1", "2", uuid, "1 from returns@7", "2 from returns@7")
	s.expectDead()
}

// The role cannot add the column, and the table has other types than relay's.
func tableWithoutFingerprints(s *site) {
	_, login := s.narrowRole()
	s.Exec(`ALTER TABLE processed_events DROP fingerprint, ALTER consumer TYPE varchar, ALTER event_id TYPE varchar`)
	for _, id := range []string{"1", "1", "2"} {
		s.publishMsg(fromSlot("orders", id, "any"))
	}
	s.replica(login)
	s.expectEffects("1", "2")
}

// One name reads two streams. A request stays for the call that has its handler, and does not block later ones.
func retryOfAnotherStream(s *site) {
	s.Exec(inbox.DDL())
	s.requestRetry("RETURNS", "returns.order.placed", "foreign")
	s.requestRetry("FORMER", placed, "of a former stream")
	s.requestRetry("OUTBOX", placed, "own")
	s.replica("SUBJECTS=outbox.*.placed outbox.(a+.b.>")
	s.Await(`(SELECT count(*) FROM effects) = 2`)
	s.expectRows(`SELECT event_id || ' ' || attempts FROM inbox_dead`, "foreign -2")
}

// requestRetry stores a dead letter of the site's aggregate, with a request for its retry.
func (s *site) requestRetry(stream, subject, id string) {
	s.Exec(`INSERT INTO inbox_dead SELECT 'shipping', $1, $2, count(*), $3,
		jsonb_build_object('Relay-Aggregate-Id', ARRAY[$4]), '1', 'no stock', -2 FROM inbox_dead`,
		id, stream, s.partitioned(subject, s.aggregate), s.aggregate)
}
