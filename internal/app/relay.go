package app

import (
	"context"
	"errors"
	"net/http"
	"runtime"
	"runtime/debug"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/health/monitor"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/workflow"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/slot"
)

// run publishes events until a signal, or until an error that a retry cannot mend.
func (cfg runConfig) run(ctx context.Context) error {
	opts := workflow.RunOptions{
		Pump: cfg.pump, Retention: cfg.retention, AuditEvery: cfg.auditEvery, SweepRate: cfg.sweepRate,
		Version: readVersion().Version, Listen: cfg.listen, Payloads: cfg.payloads,
		// The status page calls Find to look for an event.
		Find: func(ctx context.Context, in servers.Config, id string) finding.List {
			return common{Config: in}.find(ctx, id)
		},
	}
	if err := cfg.pipeline().Validate(opts); err != nil {
		return &exitError{code: exitUsage, err: err}
	}
	port, err := monitor.OpenPort(ctx, cfg.listen, cfg.listenGiven, cfg.log)
	if err != nil {
		return runError(err)
	}
	opts.Serve = func(h http.Handler) func() { return port.Serve(ctx, h) }
	ctx, stop := withSignals(ctx, func() {
		cfg.log.Warn("a second signal: ending at once, the next relay sends the rest", "code", finding.SecondSignal)
		exitNow()
	})
	defer stop()
	flow := cfg.pipeline()
	flow.RepairLostSlot = cfg.repair
	return runError(flow.Run(ctx, opts))
}

// lastWord logs why relay ends if the log is JSON: programs that read it could not parse a printed error. Otherwise the
// error is printed, as by every other command.
func (c common) lastWord(err error) error {
	e, ok := errors.AsType[*exitError](err)
	if !ok || !c.logJSON {
		return err
	}
	c.log.Error("the relay ends", append(finding.Attrs(e.err), "exit_code", e.code)...)
	return &exitError{code: e.code}
}

// tune limits the Go runtime to one processor, and sets its memory limit to 11/8 of --window-bytes, but at least
// 88 MiB. GOMAXPROCS and GOMEMLIMIT in the environment take precedence.
func (cfg runConfig) tune(env map[string]string) {
	// One goroutine does most of the work, helped by a few of the client library. On one processor they take turns and
	// handle messages in batches. On several processors they wake each other for every message: with PostgreSQL and
	// NATS busy on the same two cores that costs CPU time and throughput.
	if env["GOMAXPROCS"] == "" {
		runtime.GOMAXPROCS(1)
	}
	// The limit makes the garbage collector run in time: with large payloads, two or three windows of garbage could
	// pile up.
	if env["GOMEMLIMIT"] == "" {
		const least = 88 << 20 // room for a long tail or an audit beside a window of small events
		debug.SetMemoryLimit(max(least, int64(cfg.pump.Publisher.WindowBytes)*11/8))
	}
}

// runError gives the error that ends relay run its exit code, by the cause.
func runError(err error) error {
	if err == nil {
		return nil
	}
	return &exitError{code: runExitCode(err), err: err}
}

// runExitCode returns the exit code for the cause of an error of relay run.
func runExitCode(err error) int {
	switch {
	case errors.Is(err, workflow.ErrSetupConflict):
		return exitUsage
	case errors.As(err, new(*pump.HaltError)):
		return exitPoison
	case errors.As(err, new(*outbox.TableError)):
		return exitTable
	}
	unfit, checksFailed := errors.AsType[*finding.UnfitError](err)
	if !checksFailed {
		return exitFailed
	}
	switch {
	case unfit.Findings.Has("wal_level"), unfit.Findings.Has("role"): // the server or the role is unfit
		return exitFailed
	case unfit.Findings.Has(slot.AboutSlot):
		return exitSlot
	}
	return exitTable
}
