package rowset

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/relay/relay/internal/limits"
)

// Work is starved when it has given way so often, and still restarts so long after the first time. Three migrations of
// one deployment can follow each other, but a lock that recurs for a minute is probably a job's.
const (
	starvedAfter = 3
	starvedFor   = time.Minute
)

// Restarts tells when giving way keeps a piece of work from ending. The zero value has seen no restart.
type Restarts struct {
	count   int           // the restarts so far
	spent   time.Duration // since the first restart, or since the last warning
	session string        // the last one that is known to have wanted the lock
}

// Spend counts time that the work has not spent waiting for a migration. Before the first restart nothing counts.
func (r *Restarts) Spend(d time.Duration) {
	if r.count > 0 {
		r.spent += d
	}
}

// Add counts a restart. Once the work has restarted starvedAfter times and has spent starvedFor, it returns the reason
// for a warning, and counts that time anew. Otherwise it returns "".
func (r *Restarts) Add(ctx context.Context, e *GaveWayError) (reason string) {
	r.count++
	r.session = cmp.Or(e.Session, r.session)
	if r.count < starvedAfter || r.spent < cmp.Or(limits.Of(ctx).Starved, starvedFor) {
		return ""
	}
	r.spent = 0
	return fmt.Sprintf("it has given way %d times to statements that need an exclusive lock on the outbox, last to %s",
		r.count, cmp.Or(r.session, "an unknown session"))
}
