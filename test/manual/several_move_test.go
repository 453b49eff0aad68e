package manual

import (
	"context"
	"regexp"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/examples/services/overview"
	"github.com/relay/relay/examples/services/payments"
	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
)

// movedName is the Name under which payments keeps its read model after the move.
const movedName = "payments_ordered"

// chargeAndSum is the handler of payments before the move: it emits, and also keeps the read model old_totals.
func chargeAndSum(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
	_, err := tx.Exec(ctx, `INSERT INTO old_totals VALUES (($1::jsonb->>'order')::bigint, ($1::jsonb->>'cents')::bigint)
		ON CONFLICT (order_id) DO UPDATE SET cents = old_totals.cents + excluded.cents`, string(m.Data))
	if err != nil {
		return err
	}
	return payments.Charge(ctx, tx, m)
}

// moveReadModel takes the page's steps while orders writes, and then rebuilds the read model that it has moved.
// Afterwards the example's program handles the Name payments, and the moved read model keeps running.
func (s *several) moveReadModel() {
	s.t.Helper()
	s.execAt(s.paymentsURL(), "CREATE TABLE old_totals (order_id bigint PRIMARY KEY, cents bigint NOT NULL)")
	stopOld := s.serveInPayments("payments", chargeAndSum)
	s.awaitStored("PAYMENTS", 5)

	s.execAt(s.paymentsURL(), overview.Tables)
	s.permitMovedName()
	stopMoved := s.serveInPayments(movedName, overview.Ordered)
	s.awaitAcks("ORDERS", movedName)

	// The old handler's Name gets a backlog, whose follow-up events must not be lost.
	stopOld()
	s.moreItems()
	s.execAt(s.paymentsURL(), "DROP TABLE old_totals")
	s.start(runPayments)
	s.stop(runOrders)
	s.judge("the move")

	s.start(runOrders)
	stopMoved()
	s.emptyMoved()
	s.serveInPayments(movedName, overview.Ordered)
	s.moreItems()
	s.stop(runOrders)
	s.judge("a replay of the moved read model")
}

func (s *several) paymentsURL() string {
	return loginURL(s.servers["payments"], "payments", "payments")
}

// serveInPayments handles the items under a Name, with the role and the NATS user of payments.
func (s *several) serveInPayments(name string, handle func(context.Context, pgx.Tx, inbox.Message) error) (stop func()) {
	return s.serve(inbox.Service{
		Name: name, Stream: "ORDERS", Handlers: inbox.Handlers{"orders.item.added": handle},
		DatabaseURL: s.paymentsURL(), NATSURL: "nats://payments:secret@" + s.broker.Addr(),
	})
}

// serve runs a consumer in the test's process, until stop is called or the test ends.
func (s *several) serve(service inbox.Service) (stop func()) {
	service.Config.Log = sandbox.Logger(s.t)
	ctx, cancel := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := inbox.Serve(ctx, service); err != nil {
			s.t.Error(err)
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	s.t.Cleanup(stop)
	return stop
}

// permitMovedName gives the user payments the subjects that overview has for overview_orders, under the new Name.
func (s *several) permitMovedName() {
	s.t.Helper()
	conf := s.readFile("nats.conf")
	model := regexp.MustCompile(`"[^"]*\.ORDERS\b[^"]*"`).FindAllString(natsEntry(s.t, conf, "overview"), -1)
	subjects := strings.ReplaceAll(strings.Join(model, ", "), "overview_orders", movedName)
	entry := natsEntry(s.t, conf, "payments")
	s.edit("nats.conf", entry, strings.Replace(entry, "publish: [", "publish: ["+subjects, 1))
	s.reloadBroker()
}

// emptyMoved pastes the block that prepares a rebuild, for the moved read model, which reads only ORDERS.
func (s *several) emptyMoved() {
	s.t.Helper()
	s.open(severalPage, "Rebuild a read model")
	block := regexp.MustCompile(`(?m)^nats .* PAYMENTS .*$`).ReplaceAllString(s.block("sh"), "")
	s.pasteWithNATS(strings.NewReplacer("overview.env", "payments.env", "overview_orders", movedName).Replace(block))
}
