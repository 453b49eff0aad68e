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

// Set has the limits that a test has replaced. A zero field keeps the limit of production.
type Set struct {
	Connect time.Duration // for a connection to one host of PostgreSQL or NATS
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
