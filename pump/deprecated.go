package pump

import (
	"time"

	"github.com/relay/relay/finding"
)

// PermanentError is the former name of [FinalError].
//
// Deprecated: Use FinalError.
type PermanentError = FinalError

// UnfitError is the former name of [finding.UnfitError].
//
// Deprecated: Use finding.UnfitError.
type UnfitError = finding.UnfitError

// Defaults of a [Config].
//
// Deprecated: Use the zero value of the field.
const (
	DefaultDrainTimeout = 10 * time.Second
	DefaultYieldAfter   = time.Minute
)

// Advice returns what to do.
//
// Deprecated: Use finding.Fix on the error of Run.
func (e *HaltError) Advice() string { return e.fix() }

// Advice returns what to do.
//
// Deprecated: Use finding.Fix.
func (e *FinalError) Advice() string { return finding.Fix(e.Err) }
