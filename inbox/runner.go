package inbox

import (
	"context"
	"log/slog"
	"math"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/consumer/inboxdb"
)

// runner runs marked transactions, and handlers in them. It is what the three roles have in common: a session, the
// heldServer and the retrier. It is safe for concurrent use.
type runner struct {
	*service
	Log      *slog.Logger  // in place of that of Config; it may name a partition
	scope    int32         // marks its transactions; see takeover_evict.go
	identity atomic.Int32  // likewise, and 0 outside a session; a restart of an older NATS server changes it
	ending   chan struct{} // closed when no more work is to begin
}

func (s *service) newRunner(scope int32, log *slog.Logger) *runner {
	return &runner{service: s, Log: log, scope: scope, ending: make(chan struct{})}
}

// takeSlot waits until Concurrency allows one more transaction. It reports false if the runner ends first.
func (r *runner) takeSlot() bool {
	select {
	case r.slots <- struct{}{}:
		return true
	case <-r.ending:
		return false
	}
}

func (r *runner) freeSlot() { <-r.slots }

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
		r.repeatedLog().Warn("cannot use the database, trying again", "reason", reason, "pause", pause)
		return wait(r.ending, pause)
	})
}
