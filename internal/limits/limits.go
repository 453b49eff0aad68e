// Package limits lets relay's own tests replace a few time limits that no flag sets. A test that is not about a limit
// raises it, so that a stall of the machine changes no result. A test that must sit a limit out lowers it.
//
// The values travel in a context, so tests that share a process do not affect each other. Only tests call [With]: in
// relay and in applications every context has the zero [Set], and each limit is the constant beside its use.
package limits

import (
	"context"
	"time"
)

// Set has the limits that a test has replaced. A zero field keeps the limit of production. A Set can be passed to
// another process as JSON.
type Set struct {
	// Connect bounds a connection to one host of PostgreSQL or NATS, and a consumer's ping of an idle connection to
	// PostgreSQL. A connect_timeout in a database URL still applies.
	Connect time.Duration
	// Precedence is how long a silent host of a database URL keeps a later one from being chosen, and an automatic
	// repair from beginning.
	Precedence time.Duration
	// Receipts bounds a write to the ledger, and the time for which that write holds back a confirmation.
	Receipts time.Duration
	// RepairAck is how long a repair waits for an ack of NATS. A relay has a flag for its own.
	RepairAck time.Duration
	// Glance bounds the questions that are soon given up, because the work can do without their answers: a consumer's
	// last look at its stop, status's count of pending rows, the question to a running relay for its status, and the
	// question for the NATS user's rights.
	Glance time.Duration
	// ProgressLog is the pause between two lines that log the progress of a repair.
	ProgressLog time.Duration

	// The remaining limits pass in a healthy run, too, or are what a test waits for.

	// Starved is how long work must have kept giving way to migrations before relay warns of that.
	Starved time.Duration
	// LockedOut is how long PostgreSQL must have refused a consumer's logins before inbox.Serve returns.
	LockedOut time.Duration
	// StreamPause is the pause between two inspections of the stream for the metrics and the status page, and
	// StreamBackoff the pause after one that has failed.
	StreamPause, StreamBackoff time.Duration
	// WatchPause is the pause between two rounds of relay inbox watch, and WatchSweep the time for which a round sweeps.
	WatchPause, WatchSweep time.Duration
	// PrunePause is the pause between two prunes of inbox.Serve, also after one that has failed.
	PrunePause time.Duration
	// PruneMargin is by how much the age at which ids are pruned must exceed the time for which their events can return.
	// verify and the watcher allow for the same margin when they tell a pruned id from a lost one.
	PruneMargin time.Duration
}

type key struct{}

// With returns a context in which set replaces the limits of production, and any set of the parent.
func With(ctx context.Context, set Set) context.Context {
	return context.WithValue(ctx, key{}, set)
}

// Of returns the limits that a context replaces.
func Of(ctx context.Context) Set {
	set, _ := ctx.Value(key{}).(Set)
	return set
}
