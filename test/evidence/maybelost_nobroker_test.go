package evidence

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/publisher"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// A relay without a broker reads the slot to confirm WAL without events, which erases the signs that the slot was recreated. It
// must record the gap first, also if the ledger does not answer when the outage began.
func TestRecreatedSlotIsNoticedWithoutABroker(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	needsSightings(t)
	s := fixture.NewScene(t, harness.Config{Postgres: harness.OwnPostgres(t, nil)})
	writeAndDelete(s, 2)
	s.Run()
	lost := loseEvents(s)
	s.CreateSlotBySQL()

	template, err := outbox.ParseTemplate(s.Subject("{topic}"))
	s.Must(err)
	table, err := outbox.ParseTable(s.Table)
	s.Must(err)
	s.Must(s.NATSProxy.Refuse(t.Context(), true))
	var askedLedger atomic.Bool
	relay := pump.New(pump.Config{
		Slot:       slot.Config{Slot: s.Slot, Publication: s.Publication, Tables: []outbox.Table{table}},
		Publisher:  publisher.Config{Conn: stream.ConnConfig{URL: "nats://" + s.NATSProxy.Addr()}, Stream: s.StreamName, Template: template},
		VisitEvery: time.Second,
		LastCommit: func(ctx context.Context, _ *pgx.Conn, _ slot.Stream) (time.Time, error) {
			askedLedger.Store(true)
			<-ctx.Done()
			return time.Time{}, ctx.Err()
		},
	}, func() (*pgx.ConnConfig, error) { return s.Conn.Config(), nil }, slog.New(slog.NewTextHandler(t.Output(), nil)))
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- relay.Run(ctx) }()
	s.Exec(`CREATE TABLE other AS SELECT 1`)
	s.WaitConfirmed()
	stop()
	s.Must(<-ended)
	if !askedLedger.Load() {
		t.Error("the relay did not ask the ledger")
	}

	s.Must(s.NATSProxy.Refuse(t.Context(), false))
	reportsLoss(s, lost, time.Time{})
}
