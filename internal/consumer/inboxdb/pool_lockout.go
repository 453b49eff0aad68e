package inboxdb

import (
	"cmp"
	"context"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/limits"
)

// A password in the URL or the environment changes only with a new process, and a replica that cannot log in still
// keeps the pin. So Serve returns when PostgreSQL has refused its logins for a while, as relay does.
const (
	refusedFor = time.Minute
	// A replica without a connection tries to log in every few seconds, so a longer gap means that the refusals had
	// ended.
	refusalGap = 20 * time.Second
)

// lockout is a series of refused logins. It is safe for concurrent use.
type lockout struct {
	limit time.Duration // the length of a series that locks Serve out

	mu          sync.Mutex
	first, last time.Time
	acquired    int64 // the pool's count at first
}

func newLockout(ctx context.Context) *lockout {
	return &lockout{limit: cmp.Or(limits.Of(ctx).LockedOut, refusedFor)}
}

// refused records a refused login, and reports whether Serve is locked out: logins have been refused for l.limit
// without a break. acquired is how many connections the pool has handed out so far. If it has grown, the replica still
// works with its older sessions, and the series begins anew, as it does after a long gap.
func (l *lockout) refused(now time.Time, acquired int64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Sub(l.last) > refusalGap || acquired != l.acquired {
		l.first = now
		l.acquired = acquired
	}
	l.last = now
	return now.Sub(l.first) >= l.limit
}

// onRefusal calls refused if a server refuses the credentials of this one connection. Only the first error counts: with
// sslmode=prefer, a server that is merely full is asked again without TLS, which pg_hba.conf may refuse.
func onRefusal(conn *pgx.ConnConfig, refused func(error)) {
	const invalidAuthorization = "28" // SQLSTATE class
	var first sync.Once
	next := conn.OnPgError
	conn.OnPgError = func(session *pgconn.PgConn, err *pgconn.PgError) bool {
		first.Do(func() {
			loggedIn := session.PID() != 0
			if !loggedIn && strings.HasPrefix(err.Code, invalidAuthorization) {
				refused(err)
			}
		})
		return next == nil || next(session, err)
	}
}
