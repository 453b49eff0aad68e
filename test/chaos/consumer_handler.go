package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/inbox"
)

// One event in so many is slow. It is slow in every attempt, so it can be in work at several stops in a row.
const slowEvery = 97

const effectsInsert = `WITH written AS (INSERT INTO effects (service, event_id) SELECT $1, unnest($2::uuid[]))
	SELECT EXISTS (SELECT FROM poisoned WHERE service = $1 AND event_id = ANY ($2) AND NOT mended)`

var errPoisoned = fmt.Errorf("%w: it is poisoned", inbox.ErrPermanent)

// handle is the handler of every service. It logs the call, with a line for each event, and the result.
func (r replica) handle(ctx context.Context, tx pgx.Tx, batch []inbox.Message) error {
	log := r.log.With("consumer", r.Name)
	var sequences []uint64
	for _, m := range batch {
		sequences = append(sequences, m.StreamSequence)
		log.Info("the handler is called", "stream_sequence", m.StreamSequence, "event_id", m.ID,
			"aggregate_id", m.AggregateID, "sequence", m.Sequence)
	}
	err := r.takeEffect(ctx, tx, batch)
	log.Info("the handler returns", "stream_sequences", sequences, "result", err)
	return err
}

// takeEffect writes the effects, and then fails now and then. A poisoned event fails until the operator has mended it.
func (r replica) takeEffect(ctx context.Context, tx pgx.Tx, batch []inbox.Message) error {
	var ids []string
	for _, m := range batch {
		if err := r.misbehave(ctx, tx, m); err != nil {
			return err
		}
		ids = append(ids, m.ID)
	}
	var poisoned bool
	if err := tx.QueryRow(ctx, effectsInsert, r.Name, ids).Scan(&poisoned); err != nil {
		return err
	}
	if poisoned {
		return errPoisoned
	}
	if !r.Routine && oneIn(200) {
		return errors.New("bad luck")
	}
	if err := r.dawdle(ctx, tx, batch); err != nil {
		return err
	}
	if r.Commits {
		return tx.Commit(ctx)
	}
	return nil
}

// dawdle sometimes takes time, in the process or in the database, so that faults meet open transactions.
func (r replica) dawdle(ctx context.Context, tx pgx.Tx, batch []inbox.Message) error {
	isSlow := func(m inbox.Message) bool { return m.StreamSequence%slowEvery == 0 }
	if r.Slow > 0 && slices.ContainsFunc(batch, isSlow) {
		return pause(ctx, r.Slow)
	}
	if !oneIn(50) {
		return nil
	}
	_, err := tx.Exec(ctx, `SELECT pg_sleep(0.2)`)
	return err
}

func oneIn(n int) bool { return rand.IntN(n) == 0 } //nolint:gosec // any will do
