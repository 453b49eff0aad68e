package manual

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// ask reads one value from a service's database, as the superuser.
func (s *several) ask(service, query string, value any) {
	s.t.Helper()
	conn := sandbox.Connect(s.t, s.servers[service].URL(service))
	defer conn.Close(s.t.Context())
	s.must(conn.QueryRow(s.t.Context(), query).Scan(value))
}

// items is the number of items that orders has committed. Its table is a record that relay never touches.
func (s *several) items() (n int) {
	s.t.Helper()
	s.ask("orders", "SELECT coalesce(sum(events), 0) FROM orders", &n)
	return n
}

// moreItems waits until orders has committed a few further items.
func (s *several) moreItems() {
	s.t.Helper()
	goal := s.items() + 5
	sandbox.WaitFor(s.t, harness.Limit, "orders goes on", func() (bool, error) { return s.items() >= goal, nil })
}

// perOrder lists a column's value for each order.
func (s *several) perOrder(service, table, id, column string) (list string) {
	s.t.Helper()
	const query = "SELECT coalesce(string_agg(%[2]s || ':' || %[3]s, ' ' ORDER BY %[2]s), '') FROM %[1]s"
	s.ask(service, fmt.Sprintf(query, table, id, column), &list)
	return list
}

// AwaitAcks waits until a consumer has acked all messages of its stream.
func (s *several) awaitAcks(stream, name string) {
	s.t.Helper()
	sandbox.WaitFor(s.t, harness.Limit, name+" has acked everything", func() (bool, error) {
		consumer, err := s.js.Consumer(s.t.Context(), stream, name)
		if err != nil {
			return false, err
		}
		info := consumer.CachedInfo()
		return info.NumPending == 0 && info.NumAckPending == 0, nil
	})
}

func (s *several) stream(name string) jetstream.Stream {
	s.t.Helper()
	stream, err := s.js.Stream(s.t.Context(), name)
	s.must(err)
	return stream
}

// awaitStored waits until a stream has stored at least n messages since its creation.
func (s *several) awaitStored(name string, n int) {
	s.t.Helper()
	sandbox.WaitFor(s.t, harness.Limit, fmt.Sprint(name, " has stored ", n), func() (bool, error) {
		return s.stream(name).CachedInfo().State.LastSeq >= uint64(n), nil
	})
}

// awaitPayments waits until both Names of payments have handled each item, and each follow-up event is in its stream.
func (s *several) awaitPayments() {
	s.t.Helper()
	s.awaitStored("ORDERS", s.items())
	s.awaitAcks("ORDERS", "payments")
	s.awaitAcks("ORDERS", movedName)
	s.awaitStored("PAYMENTS", s.items())
}

// judge compares the effects in every service with the table orders. The process orders must have stopped.
func (s *several) judge(after string) {
	s.t.Helper()
	s.awaitPayments()
	s.awaitAcks("ORDERS", "overview_orders")
	s.awaitAcks("PAYMENTS", "overview_payments")

	cents := s.perOrder("orders", "orders", "id", "cents")
	counts := s.perOrder("orders", "orders", "id", "events")
	for what, values := range map[string][2]string{
		"the cents in payments":     {s.perOrder("payments", "payments", "order_id", "cents"), cents},
		"the number of payments":    {s.perOrder("payments", "payments", "order_id", "events"), counts},
		"the moved read model":      {s.perOrder("payments", "ordered", "order_id", "cents"), cents},
		"the overview of the items": {s.perOrder("overview", "overview", "order_id", "ordered"), cents},
		"the overview of the paid":  {s.perOrder("overview", "overview", "order_id", "paid"), cents},
	} {
		if values[0] != values[1] {
			s.t.Fatalf("after %s, %s by order:\n got %s\nwant %s", after, what, values[0], values[1])
		}
	}
	items := s.items()
	var emitted int
	s.ask("payments", "SELECT count(*) FROM outbox WHERE headers ? 'Correlation-Id'", &emitted)
	stored := s.stream("PAYMENTS").CachedInfo().State.LastSeq
	if emitted != items || stored != uint64(items) {
		s.t.Fatalf("after %s, %d items have %d follow-up events in %d messages", after, items, emitted, stored)
	}
	s.t.Logf("after %s, each of %d items has had one effect in each service", after, items)
}

// noWait is for a verify whose events are already stored. Under a confirm delay, it would still wait to its limit.
const noWait = "export RELAY_WAIT=0s"

// check pastes the page's checks. Each of the four Names must have handled every item.
func (s *several) check() {
	s.t.Helper()
	handled := s.items()
	s.open(severalReadme, "Check")
	report := s.paste(noWait, s.block("sh"))
	if n := strings.Count(report, "  BALANCED"); n != 7 {
		s.t.Errorf("verify says BALANCED %d times, want 7: in each of three reports, and for each Name", n)
	}
	if n := len(regexp.MustCompile(fmt.Sprintf(`\b%d  handled`, handled)).FindAllString(report, -1)); n != 4 {
		s.t.Errorf("verify shows %d consumers with %d handled events, want 4", n, handled)
	}
	var cents string
	s.ask("orders", "SELECT sum(cents)::text FROM orders", &cents)
	if sums := s.paste(s.block("sh")); strings.Count(sums, " "+cents) != 2 {
		s.t.Errorf("the page's query does not show %s twice", cents)
	}
}
