package manual

import (
	"context"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// emptyOverview pastes the block that prepares a rebuild.
func (s *several) emptyOverview() {
	s.t.Helper()
	s.stop(runOverview)
	s.open(severalPage, "Rebuild a read model")
	block := s.block("sh")
	if strings.LastIndex(block, "consumer rm") > strings.Index(block, "DELETE FROM") {
		s.t.Error("the records are deleted before the acks, so their events count as lost meanwhile")
	}
	s.pasteWithNATS(block)
}

// pasteWithNATS pastes a block that removes JetStream consumers. The tests have no nats command, so the shell only
// prints that command's arguments, and the test makes the request.
func (s *several) pasteWithNATS(block string) {
	s.t.Helper()
	output := s.paste(`nats() { echo "nats $*"; }`, block)
	asAdmin := regexp.QuoteMeta("nats --server " + s.natsAdmin())
	removal := regexp.MustCompile(asAdmin + ` consumer rm --force (\w+) (\w+)`)
	for _, names := range removal.FindAllStringSubmatch(output, -1) {
		s.must(s.js.DeleteConsumer(s.t.Context(), names[1], names[2]))
	}
}

// expire lets all messages of a stream reach its age limit, which also ends their duplicate window.
// It then restores the limit, so from now on verify takes the young rows of these messages for missing.
func (s *several) expire(name string) {
	s.t.Helper()
	usual := s.stream(name).CachedInfo().Config
	short := usual
	short.MaxAge = 200 * time.Millisecond
	short.Duplicates = 100 * time.Millisecond
	_, err := s.js.UpdateStream(s.t.Context(), short)
	s.must(err)
	sandbox.WaitFor(s.t, harness.Limit, name+" is empty", func() (bool, error) {
		return s.stream(name).CachedInfo().State.Msgs == 0, nil
	})
	// The short window stays, because JetStream may not yet have forgotten the ids.
	usual.Duplicates = short.Duplicates
	_, err = s.js.UpdateStream(s.t.Context(), usual)
	s.must(err)
}

// replay rebuilds the read model from the streams, while the other services work.
func (s *several) replay() {
	s.t.Helper()
	s.start(runOrders)
	s.emptyOverview()
	s.moreItems()
	s.start(runOverview)
	s.moreItems()
	s.stop(runOrders)
	s.judge("a replay")
	s.check()
}

// startLate rebuilds the read model when the streams have lost their history. Some events are then only in the copy,
// some in both the copy and the streams, and some only in the streams.
func (s *several) startLate() {
	s.t.Helper()
	s.emptyOverview()
	s.expire("ORDERS")
	s.expire("PAYMENTS")
	expired := s.items()
	s.start(runOrders)
	s.awaitStored("PAYMENTS", expired+5)
	s.open(severalPage, "Start a consumer late")
	s.paste(s.block("sh"))
	s.moreItems()
	s.start(runOverview)
	s.moreItems()
	s.stop(runOrders)
	s.judge("a late start")
}

// resend runs the statement of repair.md for the events of orders since a time, and waits until they are stored.
func (s *several) resend(since string) (events int) {
	s.t.Helper()
	stored := int(s.stream("ORDERS").CachedInfo().State.LastSeq)
	s.ask("orders", "SELECT count(*) FROM outbox WHERE created_at >= '"+since+"'", &events)
	s.open("repair.md", "Send delivered events again")
	statement := strings.NewReplacer("2026-03-02", since, "2026-03-03", "infinity").Replace(s.block("sql"))
	s.execAt(loginURL(s.servers["orders"], "administrator", "orders"), statement)
	s.awaitStored("ORDERS", stored+events)
	return events
}

// sendAgain lets events expire while overview is down, and sends them again. payments still has their ids.
// It returns the time from which it has sent events.
func (s *several) sendAgain() (since string) {
	s.t.Helper()
	s.stop(runOverview)
	s.ask("orders", "SELECT now()::text", &since)
	s.start(runOrders)
	s.moreItems()
	s.stop(runOrders)
	s.awaitPayments()
	s.expire("ORDERS")
	s.start(runOverview)
	s.resend(since)
	s.judge("sending events again")
	return since
}

// sendAgainHarms checks the manual's warning for both kinds of consumer. It leaves doubled effects behind.
func (s *several) sendAgainHarms(since string) {
	s.t.Helper()
	s.expire("ORDERS")
	mails := s.startMailer()
	s.execAt(s.servers["payments"].URL("payments"), "DELETE FROM processed_events WHERE consumer = 'payments'") // as pruning does
	events := s.resend(since)
	s.awaitAcks("ORDERS", "payments")
	s.awaitAcks("ORDERS", "mailer")

	var payments int
	s.ask("payments", "SELECT sum(events) FROM payments", &payments)
	if doubled := payments - s.items(); doubled != events || mails.Load() != int64(events) {
		s.t.Errorf("%d old events have caused %d payments and %d mails", events, doubled, mails.Load())
	}
}

// startMailer starts a consumer without history, which counts its events.
func (s *several) startMailer() (mails *atomic.Int64) {
	s.t.Helper()
	mails = new(atomic.Int64)
	mailer := inbox.Service{
		Name: "mailer", Stream: "ORDERS", DatabaseURL: sandbox.Database(s.t), NATSURL: s.natsAdmin(),
		ConfigureConsumer: func(c *jetstream.ConsumerConfig) { c.DeliverPolicy = jetstream.DeliverNewPolicy },
		Handle: func(context.Context, pgx.Tx, inbox.Message) error {
			mails.Add(1)
			return nil
		},
	}
	s.serve(mailer)
	s.awaitAcks("ORDERS", "mailer")
	return mails
}
