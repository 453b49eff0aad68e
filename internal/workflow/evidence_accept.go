package workflow

import (
	"context"
	"errors"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/servers"
)

// Accept runs relay accept on the pipeline's servers: it gives up for good on undelivered events. It returns the last
// comparison of outbox and stream, and the number of abandoned events.
func (p Pipeline) Accept(ctx context.Context, a balance.Accept) (*balance.Report, int, error) {
	a.Config = p.comparing(a.Config, "accept")
	report, abandoned, err := a.Run(ctx)
	if errors.Is(err, state.ErrUnavailable) {
		return report, abandoned, unavailableError(err)
	}
	if err != nil {
		return report, abandoned, servers.Explain("cannot abandon events", err)
	}
	return report, abandoned, nil
}

// unavailableError adds the code and the fix to an error that is state.ErrUnavailable.
func unavailableError(err error) error {
	return &finding.Error{Code: finding.StateUnavailable, Err: err, Fix: "relay doctor  # prints the statements that make it available"}
}
