package workflow

import (
	"context"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/servers"
)

// Verify compares the outbox with the stream and changes nothing. It puts the pipeline's servers into cfg, and logs
// each restart of the comparison.
func (p Pipeline) Verify(ctx context.Context, cfg balance.Config) (*balance.Report, error) {
	cfg = p.comparing(cfg, "verify")
	cfg.KeepsSnapshot = func(reason string) {
		clearProgress(cfg)
		p.Log.Info("starting again, and keeping the snapshot", "work", "verify", "reason", reason)
	}
	report, err := balance.Compare(ctx, cfg)
	if err != nil {
		return nil, servers.Explain("cannot compare table "+p.Slot.TableNames()+" with stream "+p.Stream, err)
	}
	return report, nil
}

// comparing returns cfg with the pipeline's servers and log, and with hooks that log when the comparison gives way, as
// to a migration, and starts again. work names the command in the log.
func (p Pipeline) comparing(cfg balance.Config, work string) balance.Config {
	cfg.Config = servers.Logging(p.Config, p.Log)
	cfg.GaveWay = func(reason string) {
		clearProgress(cfg)
		p.Log.Info("giving way, and starting again", "work", work, "reason", reason)
	}
	cfg.Starved = func(reason string) { // it follows GaveWay, so the terminal has no line of progress
		p.Log.Warn("the work keeps restarting", "code", finding.KeepsRestarting, "work", work, "reason", reason,
			"fix", diagnosis.RestartsFix)
	}
	return cfg
}

// clearProgress makes room for a line of the log, which goes to the same terminal.
func clearProgress(cfg balance.Config) {
	if cfg.Progress != nil {
		cfg.Progress("", 0, 0)
	}
}
