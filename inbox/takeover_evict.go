package inbox

import (
	"context"
	"math"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/inboxdb"
)

// A replica that is frozen, or whose host is gone, keeps its transactions open, and its successor waits for their
// locks. So each transaction is marked with an advisory lock on (scope, replica); see inboxdb.Mark. The scope is the
// names of stream and JetStream consumer, or the inbox's tables for events that come from there.
//
// Those names are unique only within a NATS account, so a second lock on (identity, replica) tells which consumer it
// is. Version 0.4.0 knows only the first lock. Its transactions count as this consumer's if they use the same tables.
const (
	markedByOthers = `WITH locks AS MATERIALIZED (
			SELECT * FROM pg_locks WHERE database = (SELECT oid FROM pg_database WHERE datname = current_database())),
		marks AS (SELECT pid, classid, objid FROM locks WHERE locktype = 'advisory' AND objsubid = 2 AND mode = 'ShareLock')
		SELECT count(pg_terminate_backend(pid)) FROM marks m WHERE classid = $1::int::oid AND objid <> $2::int::oid`
	evictOthers = markedByOthers + ` AND coalesce(
		(SELECT bool_or(classid = $3::int::oid) FROM marks WHERE pid = m.pid AND objid = m.objid AND classid <> m.classid),
		pid IN (SELECT pid FROM locks WHERE relation IN (to_regclass('processed_events'), to_regclass('inbox_dead'), to_regclass('inbox_held'))))`
	// Without a pin, the evidence is a replica's last heartbeat.
	evictUnseen = markedByOthers + ` AND objid IN (
		SELECT replica::oid FROM inbox_replicas WHERE consumer = $3 AND seen_at < now() - make_interval(secs => $4))`
)

// watchEvery is the time between two looks at a session's lanes.
const watchEvery = time.Second

// scopeOf hashes names into the first key of an advisory lock.
func scopeOf(kind, first, second string) int32 {
	return int32(hashOf([]byte(kind), []byte(first), []byte(second)) & math.MaxInt32)
}

// identityOf tells a JetStream consumer from one of the same names on another server or in another account.
func identityOf(info *jetstream.ConsumerInfo) int32 {
	return scopeOf("created", strconv.FormatInt(info.Created.UnixNano(), 10), "")
}

func (s *service) tableScope() int32 { return scopeOf("tables", s.Name, "") }

// watch looks at the lanes periodically until ctx ends, for two purposes. It warns, at most once a minute, if events
// that are stuck use up MaxAckPending. And if its work seems blocked after this replica has had the pin for EvictAfter,
// it ends the transactions of the replicas that have lost the pin.
func (s *session) watch(ctx context.Context) {
	var before census
	var reported time.Time
	for wait(ctx.Done(), watchEvery) {
		now := s.lanes.census()
		if time.Since(reported) > time.Minute && s.reportMaxAckPending(before, now) {
			reported = time.Now()
		}
		// A worker, or the count of a takeover, may be waiting for the locks of an earlier replica.
		mayBeBlocked := now.busy >= watchEvery || before.paused && now.paused
		before = now
		if s.pinned && mayBeBlocked && s.overdue() {
			if holds, err := s.holdsPin(ctx); err == nil && holds { // a replaced replica must not evict its successor
				s.evict(ctx, evictOthers, s.scope, s.replica, s.identity.Load())
			}
		}
	}
}

// reportMaxAckPending logs a warning if two successive looks at the lanes show that stuck events use up MaxAckPending,
// so that JetStream delivers no more. It returns whether it has logged one.
func (s *session) reportMaxAckPending(before, now census) bool {
	switch maxAckPending := s.info.Config.MaxAckPending; {
	case stalledByRollout(before, now, maxAckPending):
		s.Log.Warn("events that wait for a newer replica fill the consumer's window (MaxAckPending), "+
			"so all subjects are stalled: "+restartAdvice, "waiting", now.withoutHandler)
	case fillsMaxAckPending(before, now, maxAckPending):
		s.eventLog(now.front).Warn("one aggregate fills the consumer's window (MaxAckPending), "+
			"so all others wait for this event: Config.Hold prevents that",
			"aggregate_id", now.front.AggregateID, "waiting", now.longest)
	default:
		return false
	}
	return true
}

// stalledByRollout reports whether no event was done between two looks, mostly because of events without a handler.
func stalledByRollout(before, now census, maxAckPending int) bool {
	full := maxAckPending > 0 && now.messages >= maxAckPending
	return full && 2*now.withoutHandler > maxAckPending && now.removed == before.removed
}

// fillsMaxAckPending reports whether JetStream delivers no more, mostly because of one lane that has not moved
// between two looks.
func fillsMaxAckPending(before, now census, maxAckPending int) bool {
	full := maxAckPending > 1 && now.messages >= maxAckPending
	return full && 2*now.longest > maxAckPending && now.front == before.front
}

// overdue reports whether earlier replicas have had their time to finish.
func (s *session) overdue() bool {
	own := s.pinPeriod.Load()
	return s.EvictAfter > 0 && own != nil && time.Since(own.since) >= s.EvictAfter
}

// evictSilent ends the transactions on held and retried events of replicas that have stopped their heartbeats.
func (h *heldServer) evictSilent(ctx context.Context) {
	for h.EvictAfter > 0 && wait(ctx.Done(), min(h.EvictAfter, serverMaxPause)) {
		h.evict(ctx, evictUnseen, h.scope, h.replica, h.Name, max(h.EvictAfter, liveFor).Seconds())
	}
}

// evict ends open transactions of other replicas, whose locks would block this one, and logs the result. statement is
// evictOthers or evictUnseen, each of which terminates their backends and returns how many.
func (r *runner) evict(ctx context.Context, statement string, args ...any) {
	question, cancel := context.WithTimeout(ctx, questionTimeout)
	defer cancel()
	var ended int
	statements := &pgx.Batch{}
	statements.Queue(statement, args...).QueryRow(func(row pgx.Row) error { return row.Scan(&ended) })
	err := r.db.Ask(question, statements)
	switch {
	case inboxdb.SQLState(err) == notAllowed:
		r.Log.Error("a replaced replica has open transactions, and this role may not end them: use one role for all replicas, "+
			"or grant pg_signal_backend", "reason", err)
	case err == nil && ended > 0: // the workers tell of a database that is unreachable
		r.Log.Warn("ended the open transactions of a replica that was replaced", "transactions", ended)
	}
}
