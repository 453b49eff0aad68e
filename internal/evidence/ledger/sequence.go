package ledger

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/postgres/state"
)

// Logical replication copies the chunks without the sequence of their ids. New chunks would then collide with the
// copied ones, or land among segments that are sealed already, and never expire. So whoever writes a restored header
// checks the sequence.

// idSequence is the sequence of the chunks' ids, as the present role sees it.
type idSequence struct {
	role       string
	mayAdvance bool
	newest     int64 // of the chunks of all slots, which share the sequence
}

func (l Ledger) idSequence(ctx context.Context) (s idSequence, err error) {
	err = l.Conn.QueryRow(ctx, `SELECT current_user, has_sequence_privilege(ids, 'SELECT') AND has_sequence_privilege(ids, 'UPDATE'),
			(SELECT coalesce(max(id), 0) FROM relay_state.ledger)
		FROM pg_get_serial_sequence('relay_state.ledger', 'id') AS ids`, pgx.QueryExecModeExec).Scan(&s.role, &s.mayAdvance, &s.newest)
	return s, err
}

// advanceIDs moves the sequence that gives the chunks their ids past the newest chunk, as a logical copy of the ledger
// needs. It fails if the sequence is behind, and the role may not advance it. Call it inside a transaction.
func (l Ledger) advanceIDs(ctx context.Context) error {
	s, err := l.idSequence(ctx)
	if err != nil {
		return err
	}
	if !s.mayAdvance {
		return l.requireAhead(ctx, s)
	}
	_, err = l.Conn.Exec(ctx, `SELECT setval(ids, $1) FROM pg_get_serial_sequence('relay_state.ledger', 'id') AS ids
		WHERE $1::bigint > coalesce(pg_sequence_last_value(ids::regclass), 0)`, pgx.QueryExecModeExec, s.newest)
	return err
}

// CheckSequence returns the [*finding.Error] with which [Ledger.Update] would refuse a logical copy of the ledger: the
// sequence that gives the chunks their ids is behind them, and the role may not advance it. It changes no row.
func (l Ledger) CheckSequence(ctx context.Context) error {
	r, err := section().Load(ctx, l.Conn, l.Slot)
	if errors.Is(err, state.ErrUnavailable) { // an unreadable header says nothing about the sequence
		return nil
	}
	if err != nil || !r.Restored {
		return err
	}
	s, err := l.idSequence(ctx)
	if err != nil || s.mayAdvance {
		return err
	}
	return state.Write(ctx, l.Conn, func(pgx.Tx) error { return l.requireAhead(ctx, s) })
}

// requireAhead returns an error unless the sequence is past the newest chunk. It is for a role that may not advance the
// sequence, which is no obstacle after a dump's restore or a rewrite of the table: the sequence is then ahead already.
//
// It draws an id by an insert that it rolls back, which needs no privilege on the sequence.
func (l Ledger) requireAhead(ctx context.Context, s idSequence) error {
	if _, err := l.Conn.Exec(ctx, "SAVEPOINT draw"); err != nil {
		return err
	}
	var next int64
	err := l.Conn.QueryRow(ctx, `INSERT INTO relay_state.ledger (slot, version, acked, stream, first_seq, last_seq, baseline, entries)
		VALUES ('', 1, false, 0, 0, 0, '', '') RETURNING id`, pgx.QueryExecModeExec).Scan(&next)
	if err != nil {
		return err
	}
	// Without the release, the header would be written by a subtransaction, and so look restored again.
	if _, err := l.Conn.Exec(ctx, "ROLLBACK TO draw; RELEASE draw"); err != nil || next > s.newest {
		return err
	}
	return &finding.Error{
		Code: finding.StateUnavailable, Err: errors.Join(state.ErrUnavailable, state.ErrDenied), Fix: state.GrantSequencesSQL(s.role),
		Text: "the ledger was copied without its sequence, which role " + s.role + " may not advance, so no receipt can be written",
	}
}
