package workflow

import (
	"context"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/internal/servers"
)

// Verify compares the outbox with the stream and changes nothing. It fills in cfg.Config.
func (p Pipeline) Verify(ctx context.Context, cfg balance.Config) (*balance.Report, error) {
	cfg.Config = p.Config
	report, err := balance.Compare(ctx, cfg)
	if err != nil {
		return nil, servers.Explain("cannot compare table "+p.Slot.TableNames()+" with stream "+p.Stream, err)
	}
	return report, nil
}
