package inbox

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/consumer/inboxdb"
	"github.com/relay/relay/outbox"
)

// ErrOtherCluster is the error of [WaitFor] if the event and the replica are of different clusters: their positions
// cannot be compared. pg_upgrade makes another cluster, too.
var ErrOtherCluster = errors.New("the event comes from another PostgreSQL cluster than the replica")

// WaitFor returns as soon as a replica shows what the event's transaction has changed. A consumer can be faster than
// replication, and would read old rows there.
//
// Call WaitFor before the transaction that reads begins, with a deadline in ctx. replica is a connection, or a pool
// whose connections all lead to the same server. If the server is no replica, WaitFor returns nil at once. (A primary
// shows a transaction only when its synchronous standbys have answered, and the event can come earlier.)
//
// An Aurora reader does not report its replay position, so there WaitFor returns an error.
//
// A consumer without [Run] needs only the position:
//
//	inbox.WaitFor(ctx, replica, inbox.Message{Position: msg.Headers().Get(outbox.HeaderPosition)})
func WaitFor(ctx context.Context, replica interface {
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
}, m Message,
) error {
	return waitFor(ctx, m, func(lsn string, to ...any) error {
		return replica.QueryRow(ctx, replayed, lsn).Scan(to...)
	})
}

// WaitForSQL is WaitFor for database/sql, with any driver of PostgreSQL. *sql.DB and *sql.Conn are replicas.
func WaitForSQL(ctx context.Context, replica interface {
	QueryRowContext(ctx context.Context, sql string, args ...any) *sql.Row
}, m Message,
) error {
	return waitFor(ctx, m, func(lsn string, to ...any) error {
		return replica.QueryRowContext(ctx, replayed, lsn).Scan(to...)
	})
}

// An event's position is the begin of its commit record. A replica that has replayed all before that record is there,
// too, so it must be past the position. Aurora refuses pg_last_wal_replay_lsn, and only CASE guarantees that a primary
// does not call it.
const replayed = `SELECT (SELECT system_identifier::text FROM pg_control_system()),
	CASE WHEN pg_is_in_recovery() THEN coalesce(pg_last_wal_replay_lsn() > $1::text::pg_lsn, false) ELSE true END`

// The pauses between two questions grow from the first to the last.
const (
	firstReplayPause = time.Millisecond
	lastReplayPause  = 100 * time.Millisecond
)

// waitFor polls a replica until it has replayed the event's transaction. ask runs the query replayed for an LSN, and
// scans the replica's system identifier, and whether it is past that LSN.
func waitFor(ctx context.Context, m Message, ask func(lsn string, to ...any) error) error {
	origin, position, err := outbox.ParsePosition(m.Position)
	if err != nil {
		return fmt.Errorf("event %q has no position to wait for: %w", m.ID, err)
	}
	// The position of a repaired event is an end of the WAL, which a replica passes only when more is written.
	if m.Header.Get(outbox.HeaderRepaired) != "" {
		position.CommitLSN = beforeEnd(position.CommitLSN)
	}
	for pause := firstReplayPause; ; pause = min(2*pause, lastReplayPause) {
		var system string
		var done bool
		const featureNotSupported = "0A000"
		err := ask(position.CommitLSN.String(), &system, &done)
		if inboxdb.SQLState(err) == featureNotSupported {
			return fmt.Errorf("wait for event %q: the replica does not report its replay position, as on Aurora: read from the writer instead: %w",
				m.ID, err)
		}
		if err != nil {
			return fmt.Errorf("ask whether the replica has event %q: %w", m.ID, err)
		}
		if system != origin.System {
			return fmt.Errorf("event %q at %s, replica of %s: %w", m.ID, m.Position, system, ErrOtherCluster)
		}
		if done {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait until the replica has event %q at %s: %w", m.ID, m.Position, ctx.Err())
		case <-time.After(pause):
		}
	}
}

// beforeEnd returns an LSN inside the last record before end. An event that a repair sent has an end of the WAL as its
// position, not a commit record, and a replica gets past that end only when more is written. At the start of a page,
// end includes the page's header of 24 or 40 bytes.
func beforeEnd(end pglogrepl.LSN) pglogrepl.LSN {
	const page = 8192
	if header := end % page; header == 24 || header == 40 {
		end -= header
	}
	return end - 1
}
