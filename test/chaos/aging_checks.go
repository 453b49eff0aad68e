package main

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// These tell whether a step of an aging round has come about, and what it has done to the effects.

const (
	allPrunedBeyond = `SELECT count(*) = $1 FROM inbox_horizons WHERE pruned_before > $2`
	onlyHeldIDs     = `SELECT NOT EXISTS (SELECT consumer, event_id FROM processed_events EXCEPT SELECT consumer, event_id FROM inbox_held)`
	heldDuplicates  = `SELECT count(*) FROM inbox_held WHERE (consumer, event_id::uuid) IN (SELECT service, event_id FROM effects)`
	doublesSelect   = `SELECT format('%s: %s twice', service, count(*) - count(DISTINCT event_id)) FROM effects
		GROUP BY service HAVING count(*) > count(DISTINCT event_id) ORDER BY service`
	lossesSelect = `SELECT format('%s: %s lost', service, count(*)) FROM (
			SELECT service, id::text FROM outbox, unnest($1::text[]) service
			EXCEPT SELECT service, event_id::text FROM effects EXCEPT SELECT service, event_id::text FROM excused
			EXCEPT SELECT consumer, event_id FROM inbox_held EXCEPT SELECT consumer, event_id FROM inbox_dead) lost
		GROUP BY service ORDER BY service`
)

const (
	catchUpLimit = 2 * time.Minute
	catchUpPause = 200 * time.Millisecond // between two questions, which would otherwise slow the services down
)

func (m *market) checkNoDoubles(ctx context.Context) error {
	rows, err := m.db.Query(ctx, doublesSelect)
	if err != nil {
		return err
	}
	doubles, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return err
	}
	return errorIfAny("the table of effects", "services with doubles", doubles)
}

// checkNoLosses demands that each event has had its effect, or is held or dead. A later replay would make up for a lost
// effect before the judge sees it.
func (m *market) checkNoLosses(ctx context.Context) error {
	rows, err := m.db.Query(ctx, lossesSelect, m.names())
	if err != nil {
		return err
	}
	losses, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return err
	}
	return errorIfAny("the table of effects", "services with losses", losses)
}

// awaitTrue waits until a query returns true.
func (m *market) awaitTrue(ctx context.Context, what, query string, args ...any) error {
	return sandbox.Until(ctx, catchUpLimit, what, func() (done bool, err error) {
		if err := m.db.QueryRow(ctx, query, args...).Scan(&done); err != nil || done {
			return done, err
		}
		return false, pause(ctx, catchUpPause)
	})
}

// awaitAcks waits until the stream has every event, and the services have acked them all. It fails if an acked
// event is lost.
func (m *market) awaitAcks(ctx context.Context) error {
	if err := persist(ctx, "all events are stored", func() error { return m.checkAllStored(ctx) }); err != nil {
		return err
	}
	var behind error
	err := sandbox.Until(ctx, catchUpLimit, "all messages are acked", func() (bool, error) {
		behind = m.checkAcks(ctx)
		if behind == nil {
			return true, nil
		}
		return false, pause(ctx, catchUpPause)
	})
	if err != nil {
		return fmt.Errorf("%w: %w", err, behind)
	}
	return m.checkNoLosses(ctx)
}

func (m *market) checkAllStored(ctx context.Context) error {
	events, err := m.written(ctx)
	if err != nil {
		return err
	}
	return m.checkStored(ctx, events)
}

func (m *market) checkStored(ctx context.Context, want int) error {
	return m.withStream(ctx, func(stream jetstream.Stream) error {
		if got := stream.CachedInfo().State.Msgs; got != uint64(want) { //nolint:gosec // a count
			return fmt.Errorf("the stream has %d messages, want %d", got, want)
		}
		return nil
	})
}
