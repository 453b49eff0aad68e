// Package setups draws the set-ups of test/oracle and test/failover from a seed, installs them, and reports which pairs of
// values a run has covered.
//
// Most wrong verdicts need two choices to meet, such as numeric ids and a work queue. So consecutive seeds are not
// independent draws: each block of [Block] seeds covers every possible pair of values.
package setups

import (
	"fmt"
	"slices"
	"strings"
)

// Value is one choice in one dimension of a set-up.
type Value string

// The ids of the events.
const (
	RandomUUID  Value = "random-uuid"
	DerivedUUID Value = "derived-uuid" // from aggregate and sequence, so a restore issues it again
	Bigserial   Value = "bigserial"
)

// The streams.
const (
	Limits      Value = "limits"
	ShortMaxAge Value = "short-max-age"
	WorkQueue   Value = "work-queue"
	Interest    Value = "interest"
	Shared      Value = "shared" // with a foreign writer on other subjects
)

// What becomes of the rows.
const (
	Kept          Value = "kept"
	Retention     Value = "retention" // relay run --retention
	Pruned        Value = "pruned"    // relay outbox prune
	CleanupJob    Value = "cleanup-job"
	DeletedAtOnce Value = "deleted-at-once" // in the transaction that inserts them
	Updated       Value = "updated"
)

// The tables.
const (
	DefaultTable Value = "default-table" // as relay outbox create makes it
	Partitioned  Value = "partitioned"
	NoCreatedAt  Value = "no-created-at"
	NoIndex      Value = "no-index" // on created_at
)

// The roles that relay runs as.
const (
	Owner          Value = "owner"
	LeastPrivilege Value = "least-privilege" // the grants of docs/security.md
	NoState        Value = "no-state"        // owns table and publication, but cannot create relay_state
)

// The faults that a test adds to its own.
const (
	NoFault        Value = "no-fault"
	BrokerRollback Value = "broker-rollback" // to an older store, as after a power loss
	Restore        Value = "restore"         // of PostgreSQL, to an earlier point in time
	LossyPromotion Value = "lossy-promotion"
	LongDump       Value = "long-dump"
)

// Setup has one value of each dimension.
type Setup []Value

// Plain returns the set-up of the README.
func Plain() Setup { return Setup{RandomUUID, Limits, Kept, DefaultTable, Owner, NoFault} }

// Has reports whether the set-up has one of the values.
func (s Setup) Has(values ...Value) bool {
	return slices.ContainsFunc(values, func(v Value) bool { return slices.Contains(s, v) })
}

func (s Setup) String() string { return strings.Trim(fmt.Sprint([]Value(s)), "[]") }

// Space is the set-ups that a test can run: for each dimension, its values.
type Space [][]Value

// All returns the whole space.
func All() Space {
	return append(WithoutFaults(), []Value{NoFault, BrokerRollback, Restore, LossyPromotion, LongDump})
}

// WithoutFaults returns the space of a test that has only faults of its own.
func WithoutFaults() Space {
	return Space{
		{RandomUUID, DerivedUUID, Bigserial},
		{Limits, ShortMaxAge, WorkQueue, Interest, Shared},
		{Kept, Retention, Pruned, CleanupJob, DeletedAtOnce, Updated},
		{DefaultTable, Partitioned, NoCreatedAt, NoIndex},
		{Owner, LeastPrivilege, NoState},
	}
}

// Parse reads comma-separated values that one set-up of the space can have together.
func (s Space) Parse(list string) (values []Value, _ error) {
	known := Setup(slices.Concat(s...))
	for name := range strings.SplitSeq(list, ",") {
		if !known.Has(Value(name)) {
			return nil, fmt.Errorf("%q is not one of: %s", name, known)
		}
		values = append(values, Value(name))
	}
	if !slices.ContainsFunc(s.setups(), func(setup Setup) bool { return setup.HasAll(values) }) {
		return nil, fmt.Errorf("no set-up has all of: %s", Setup(values))
	}
	return values, nil
}

// HasAll reports whether the set-up has each of the values.
func (s Setup) HasAll(values []Value) bool {
	return !slices.ContainsFunc(values, func(v Value) bool { return !s.Has(v) })
}

// pair is two values, in the order of their dimensions.
type pair [2]Value

// impossible returns why no set-up has the pair, or "" if one can.
func (p pair) impossible() string {
	if p == (pair{Retention, NoCreatedAt}) || p == (pair{Pruned, NoCreatedAt}) {
		return "relay deletes rows by their created_at"
	}
	return ""
}

func (s Setup) pairs() (pairs []pair) {
	for i, a := range s {
		for _, b := range s[i+1:] {
			pairs = append(pairs, pair{a, b})
		}
	}
	return pairs
}

// pairs returns all pairs, the impossible ones included.
func (s Space) pairs() (pairs []pair) {
	for i, dimension := range s {
		for _, a := range dimension {
			for _, b := range slices.Concat(s[i+1:]...) {
				pairs = append(pairs, pair{a, b})
			}
		}
	}
	return pairs
}

// setups returns every set-up that has no impossible pair.
func (s Space) setups() []Setup {
	all := []Setup{nil}
	for _, dimension := range s {
		var longer []Setup
		for _, setup := range all {
			for _, v := range dimension {
				longer = append(longer, append(slices.Clone(setup), v))
			}
		}
		all = longer
	}
	return slices.DeleteFunc(all, func(setup Setup) bool {
		return slices.ContainsFunc(setup.pairs(), func(p pair) bool { return p.impossible() != "" })
	})
}
