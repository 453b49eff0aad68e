package workflow

import (
	"context"
	"errors"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/servers"
)

// Accept abandons events for good, and returns the last comparison and the number of abandoned events. It puts the
// pipeline's servers into a.Config, and explains an error.
func (p Pipeline) Accept(ctx context.Context, a balance.Accept) (*balance.Report, int, error) {
	a.Config = p.comparing(a.Config, "accept")
	report, n, err := a.Run(ctx)
	switch {
	case errors.Is(err, state.ErrUnavailable):
		err = &finding.Error{Code: finding.StateUnavailable, Err: err, Fix: "relay doctor  # prints the statements that make it available"}
	case err != nil:
		err = servers.Explain("cannot abandon events", err)
	}
	return report, n, err
}
