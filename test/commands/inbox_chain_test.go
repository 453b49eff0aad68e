package commands

import (
	"context"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

// This plays "If the service emits events" of docs/reference/effects.md. The middle service emits a numbered event for
// each order, and a restore undoes more of its commits than verify lists.
func TestFollowUpEventsTakeEffectOnceAfterARestore(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const kept, lost = 3, 105
	pg, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{})
	sandbox.Require(t, err)
	t.Cleanup(func() { _ = pg.Close() })
	orders := newWorld(t)
	payments := newWorldOn(t, pg.URL("postgres"), sandbox.JetStream(t).URL())
	middle := newBilling(orders, payments.database, inbox.ConsumerConfig("billing"))
	last := newBilling(payments, orders.database, inbox.ConsumerConfig("billing"))
	orders.exec(`ALTER TABLE effects ADD order_id text`)
	const emit = `WITH effect AS (INSERT INTO effects VALUES ($1))
		INSERT INTO outbox (topic, aggregate_id, sequence, payload) VALUES ('paid', $2, 1, '{}')`
	const place = `INSERT INTO outbox (topic, aggregate_id, payload)
		SELECT 'order', gen_random_uuid()::text, '{}' FROM generate_series(1, $1::int)`

	orders.startRelay()
	leader, _ := payments.startRelay()
	middle.serveStatement(emit)
	last.serveStatement(`INSERT INTO effects VALUES ($1, $2)`)
	orders.exec(place, kept)
	last.expect("", exitOK, effectCounts{"handled": kept})
	last.check(pg.Backup(t.Context()))
	orders.exec(place, lost)
	last.expect("", exitOK, effectCounts{"handled": kept + lost})
	middle.expect("", exitOK, effectCounts{"handled": kept + lost})
	leader.stop()
	last.check(pg.Restore(t.Context()))
	payments.reconnect()
	middle.expect("", exitVerdict, effectCounts{"handled": kept, "lost": lost})

	rolledBack := last.listRolledBack()
	if len(rolledBack) != lost {
		t.Fatalf("the steps list %d events, want %d", len(rolledBack), lost)
	}
	traced := relay(t, last.env, "trace --inbox-url "+orders.database+" "+rolledBack[0])
	if !strings.Contains(traced.stdout, "handled at") {
		t.Errorf("trace does not say that the event is handled: %+v", traced)
	}
	orders.exec(`DELETE FROM effects WHERE event_id = ANY ($1)`, rolledBack)

	// The repair comes first, because the gap policy would let the events pass if a repair sent them.
	payments.must("repair --yes")
	payments.startRelay()
	middle.redeliver(strconv.Itoa(lost) + " lost events")
	last.expect("", exitOK, effectCounts{"handled": kept + lost, "dead": lost})
	last.prints("inbox dead --consumer billing", "number 1 comes after 1")
	last.must("inbox retry --consumer billing --all")
	last.expect("", exitOK, effectCounts{"handled": kept + 2*lost})

	middle.expectOnce(kept + lost)
	want := last.column(`SELECT aggregate_id FROM outbox ORDER BY 1`) // the last service shares the database of the orders
	if got := last.column(`SELECT order_id FROM effects ORDER BY 1`); !slices.Equal(got, want) {
		t.Errorf("the last service has effects for %q, want one for each of %q", got, want)
	}
}

// serveStatement runs the service under GapFail. Its handler executes a statement with the event's id and aggregate.
func (b *billing) serveStatement(statement string) {
	var running sync.WaitGroup
	b.t.Cleanup(running.Wait)
	running.Go(func() {
		err := inbox.Run(sandbox.Patient(b.t), inbox.Config{
			Consumer: b.consumer, DB: b.pool, Name: b.name, OnGap: inbox.GapFail, Log: sandbox.Logger(b.t),
			Handle: func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
				_, err := tx.Exec(ctx, statement, m.ID, m.AggregateID)
				return err
			},
		})
		if err != nil {
			b.t.Error(err)
		}
	})
}

// listRolledBack follows "Listing the rolled-back events", on a stream that has no other publisher.
func (b *billing) listRolledBack() (ids []string) {
	b.t.Helper()
	var answer struct {
		RolledBack int `json:"rolled_back"`
		Examples   map[string][]struct{ ID, Reason string }
	}
	b.check(json.Unmarshal([]byte(relay(b.t, b.env, "verify --json").stdout), &answer))
	s, err := b.js().Stream(b.t.Context(), b.stream)
	b.check(err)
	lowest := s.CachedInfo().State.LastSeq
	for _, example := range answer.Examples["without_row"] {
		if !strings.Contains(example.Reason, "rolled back") {
			continue
		}
		_, number, _ := strings.Cut(example.Reason, "sequence ")
		sequence, err := strconv.ParseUint(number, 10, 64)
		b.check(err)
		lowest = min(lowest, sequence)
		ids = append(ids, example.ID)
	}
	for sequence := lowest - 1; len(ids) < answer.RolledBack; sequence-- {
		m, err := s.GetMsg(b.t.Context(), sequence)
		b.check(err)
		ids = append(ids, m.Header.Get(outbox.HeaderMsgID))
	}
	return ids
}
