// Package effects compares what the consumers of a stream have acked with what their database has recorded.
//
// A consumer acks after its commit. So the consumers' positions are read first, and the database afterwards: an acked
// message without a record is then no race, but pruned or lost.
//
// # Tests
//
// Most of its tests are in other packages (RELAY_TEST_RUN=long adds the slow ones):
//
//	go test ./test/commands
package effects

import (
	"cmp"
	"context"
	"time"

	"github.com/relay/relay/internal/limits"
	"github.com/relay/relay/stream"
)

// State is what has become of a message at one consumer.
type State string

// The states.
const (
	Handled   State = "handled"   // its effect is committed
	Dead      State = "dead"      // in inbox_dead
	Discarded State = "discarded" // in inbox_discarded, so it never has an effect
	Waiting   State = "waiting"   // not acked yet, held, or to be retried
	Filtered  State = "filtered"  // left out by an earlier filter, so never delivered
	Pruned    State = "pruned"    // acked, and old enough for its record to be pruned
	Unknown   State = "unknown"   // acked, without a record, and nothing tells how far the records were pruned
	Lost      State = "lost"      // acked, without a record

	RolledBack State = "rolled_back" // acked, without a record, and a failover or a restore has undone the event
)

// States returns all states, in the order of a report.
func States() []State {
	return []State{Handled, Dead, Discarded, Waiting, Filtered, Pruned, RolledBack, Unknown, Lost}
}

// Record is what a consumer's database knows of an event. The zero value is nothing.
type Record struct {
	State State
	At    time.Time // when it was handled or discarded; zero if processed_at is NULL
	ID    string    // its event_id
	Name  string    // of the consumer that has it
}

// exists reports whether the database knows the event.
func (r Record) exists() bool { return r.State != "" }

// Horizon tells how far a consumer's records may have been pruned.
type Horizon struct {
	Before  time.Time // zero: never
	Certain bool      // otherwise Before is the latest time that is possible
}

// clockMargin returns the difference between the clocks of NATS and PostgreSQL that inbox.Prune allows for.
func clockMargin(ctx context.Context) time.Duration {
	return cmp.Or(limits.Of(ctx).PruneMargin, time.Minute)
}

// judge decides the state of a message that a consumer should get. Its record decides, if it has one. An acked message
// without a record is lost, unless pruning up to the horizon h, or a rollback of the producer's transaction t, can
// explain that.
func judge(record Record, acked bool, m *stream.Message, h Horizon, t Transaction) State {
	// A message is stored before its record is written, so only one from before the horizon can have a pruned record.
	// The exception is a repair's second copy, whose record may be that of the much older first one.
	everPruned := !h.Before.IsZero()
	prunable := everPruned && m.StoredAt.Before(h.Before)
	firstCopyPrunable := everPruned && m.Repaired
	switch {
	case record.exists():
		return record.State
	case !acked:
		return Waiting
	case prunable && h.Certain:
		return Pruned
	case t == Undone:
		return RolledBack
	case prunable, firstCopyPrunable:
		return Unknown
	}
	return Lost
}
