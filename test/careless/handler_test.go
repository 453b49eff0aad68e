package careless

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/inbox"
)

// effectsTable has no key, so that a second effect shows. The handler may write to it under any role and search_path.
const effectsTable = `CREATE TABLE effects (event_id text NOT NULL, headers jsonb NOT NULL, payload bytea);
	GRANT INSERT ON effects TO PUBLIC`

// mistake is what the handler does wrong with an event. "": nothing.
type mistake string

// The handler makes these mistakes once, so the event must still get its effect.
const (
	fail              mistake = "fail"
	panicking         mistake = "panic"
	swallowError      mistake = "ignore the error of a statement"
	garble            mistake = "change the message in place and fail"
	rollBackAndFail   mistake = "roll back and fail"
	rollBack          mistake = "call Rollback and return nil"
	rollBackStatement mistake = "run ROLLBACK and return nil"
)

// It makes these at each attempt, and they do no harm.
const (
	returnCommit  mistake = "return tx.Commit"
	setSearchPath mistake = "SET search_path"
	setRole       mistake = "SET ROLE"
)

// It makes these at each attempt, and they deserve a dead letter.
const (
	failForGood     mistake = "change the message in place and fail with ErrPermanent"
	alwaysRollBack  mistake = "always run ROLLBACK and return nil"
	commitFirst     mistake = "call Commit before the effect, and fail"
	commitStatement mistake = "run COMMIT before the effect, and fail"
	commitInHelper  mistake = "call pgx.BeginFunc on the connection before the effect, and fail"
	commitLast      mistake = "call Commit after the effect, and fail"
)

var (
	passing  = []mistake{fail, panicking, swallowError, garble, rollBackAndFail, rollBack, rollBackStatement}
	harmless = []mistake{returnCommit, setSearchPath, setRole}
	deadly   = []mistake{failForGood, alwaysRollBack, commitFirst, commitStatement, commitInHelper, commitLast}
	mistakes = slices.Concat(passing, harmless, deadly)
)

func (m mistake) precedesEffect() bool {
	return m == commitFirst || m == commitStatement || m == commitInHelper
}

// commits reports whether the handler commits the event's id, and then fails.
func (m mistake) commits() bool { return m.precedesEffect() || m == commitLast }

var errDrawn = errors.New("a drawn failure")

func (r *round) handle(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
	return r.handleBatch(ctx, tx, []inbox.Message{m})
}

// handleBatch makes at most one mistake. It writes nothing after it has ended the transaction, because nobody could take
// that back.
func (r *round) handleBatch(ctx context.Context, tx pgx.Tx, batch []inbox.Message) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(r.service.delay):
	}
	victim, message := r.chooseVictim(batch)
	if victim != nil && victim.mistake.precedesEffect() {
		return victim.err(ctx, tx, message)
	}
	for _, m := range batch {
		if _, err := tx.Exec(ctx, "INSERT INTO public.effects VALUES ($1, $2, $3)", m.ID, m.Header, m.Data); err != nil {
			return err
		}
	}
	if victim == nil {
		return nil
	}
	return victim.err(ctx, tx, message)
}

// chooseVictim returns the event whose mistake is due, or nil. A harmless mistake must not hide another one.
func (r *round) chooseVictim(batch []inbox.Message) (victim *event, message inbox.Message) {
	for _, m := range batch {
		e := r.record.find(m.ID)
		switch {
		case e == nil || e.mistake == "":
		case slices.Contains(harmless, e.mistake):
			victim = e
			message = m
		case slices.Contains(deadly, e.mistake) || !e.erred.Swap(true):
			return e, m
		}
	}
	return victim, message
}

// err makes the event's mistake, and returns the handler's result.
func (e *event) err(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
	run := func(statement string) error {
		_, err := tx.Exec(ctx, statement)
		return err
	}
	switch e.mistake {
	case fail:
		return errDrawn
	case panicking:
		panic(errDrawn)
	case swallowError:
		_ = run("SELECT 1/0")
		return nil
	case garble:
		overwrite(m)
		return errDrawn
	case rollBackAndFail:
		return errors.Join(errDrawn, tx.Rollback(ctx))
	case rollBack:
		return tx.Rollback(ctx)
	case rollBackStatement, alwaysRollBack:
		return run("ROLLBACK")
	case returnCommit:
		return tx.Commit(ctx)
	case setSearchPath:
		return run("SET search_path = tenant")
	case setRole:
		return run("SET ROLE pg_monitor") // it exists everywhere, and may not use the inbox's tables
	case failForGood:
		overwrite(m)
		return fmt.Errorf("%w: %w", errDrawn, inbox.ErrPermanent)
	case commitFirst, commitLast:
		return e.failAfterCommit(tx.Commit(ctx))
	case commitStatement:
		return e.failAfterCommit(run("COMMIT"))
	case commitInHelper:
		return e.failAfterCommit(pgx.BeginFunc(ctx, tx.Conn(), func(pgx.Tx) error { return nil }))
	}
	panic("unknown mistake " + e.mistake)
}

// failAfterCommit takes the result of the handler's own commit, which fails in a batch of several events.
func (e *event) failAfterCommit(err error) error {
	if err != nil {
		return err
	}
	e.committedAndFailed.Store(true)
	return errDrawn
}

// overwrite changes a message as a decoder does that works in place.
func overwrite(m inbox.Message) {
	for i := range m.Data {
		m.Data[i] = '#'
	}
	for _, values := range m.Header {
		values[0] = "#"
	}
	m.Header.Set("tenant", "#")
}
