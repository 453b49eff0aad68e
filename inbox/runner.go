package inbox

import (
	"context"
	"math"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/consumer/inboxdb"
)

// transact runs statements and then do, if it is not nil, in a transaction with this runner's mark, and commits; see
// DoMarked of inboxdb. With a Timeout it also limits how long the transaction may be idle.
func (r *runner) transact(ctx context.Context, statements *pgx.Batch, do func(pgx.Tx) error) error {
	opening := &pgx.Batch{}
	if r.Timeout > 0 {
		// PostgreSQL's limit is a second longer, so that the handler's context ends first: its error says more.
		// The sum must not overflow.
		inboxdb.LimitIdle(opening, min(r.Timeout, math.MaxInt64-time.Second)+time.Second)
	}
	opening.QueuedQueries = append(opening.QueuedQueries, statements.QueuedQueries...)
	mark := inboxdb.Mark{Scope: r.scope, Identity: r.identity.Load(), Replica: r.replica}
	return r.db.DoMarked(ctx, mark, opening, do)
}

// transaction is transact for work on inbox_dead that has no opening statements of its own.
func (r *runner) transaction(ctx context.Context, do func(pgx.Tx) error) error {
	opening := &pgx.Batch{}
	opening.Queue(`SELECT FROM inbox_dead WHERE false`) // fails in a session that a handler has changed
	return r.transact(ctx, opening, do)
}

// awaitDatabase waits until the database accepts writes or the runner ends, after an attempt that began at since has
// failed with lost. It reports whether the database was unreachable or replaced during the attempt. If it was not, the
// event is the cause.
func (r *runner) awaitDatabase(ctx context.Context, lost *inboxdb.LostError, since time.Time) (unreachable bool) {
	pauses := newPauses(serverFirstPause, databaseMaxPause)
	return r.db.Await(ctx, lost, since, func(reason error) bool {
		pause := pauses.NextBackOff()
		r.repeatedLog().Warn("the database is unreachable, trying again", "reason", reason, "pause", pause)
		return wait(r.ending, pause)
	})
}
