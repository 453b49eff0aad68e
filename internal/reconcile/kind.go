package reconcile

import "github.com/relay/relay/internal/verdict"

// Kind is what became of a row's event.
type Kind = verdict.Kind

// The kinds, for the users of a comparison.
const (
	Unknown  = verdict.Unknown
	Stored   = verdict.Stored
	Expired  = verdict.Expired
	Accepted = verdict.Accepted
	Presumed = verdict.Presumed
	Pending  = verdict.Pending
	Missing  = verdict.Missing
	Removed  = verdict.Removed
	Reused   = verdict.Reused
	Earlier  = verdict.Earlier
	Kinds    = verdict.Kinds
)
