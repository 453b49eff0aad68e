package main

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/inbox"
)

const (
	culpritAggregate = "7"
	culpritPayload   = `"culprit"`

	// A sequence counts the culprit's calls, because it keeps its value when the handler's transaction is rolled back.
	culpritCalls = `CREATE SEQUENCE culprit_calls;`

	// With this delay the faulty service handles a sixth of the orders, and still acks too often to count as stuck.
	slowHandler = 6 * time.Second
)

// misbehave plays the replica's handler fault for an event.
func (r replica) misbehave(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
	switch r.Fault {
	case tooSlow:
		return pause(ctx, slowHandler)
	case flaky:
		if oneIn(5) {
			return errors.New("bad luck")
		}
	case hangs, fails, failsThenHangs:
		if string(m.Data) == culpritPayload {
			return r.meetCulprit(ctx, tx)
		}
	}
	return nil
}

func (r replica) meetCulprit(ctx context.Context, tx pgx.Tx) error {
	var call int
	if err := tx.QueryRow(ctx, `SELECT nextval('culprit_calls')`).Scan(&call); err != nil {
		return err
	}
	if r.Fault == fails || r.Fault == failsThenHangs && call == 1 {
		return errors.New("it is the culprit")
	}
	select {} // like a call that ignores its context
}
