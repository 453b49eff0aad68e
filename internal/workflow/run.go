package workflow

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/evidence/audit"
	"github.com/relay/relay/internal/evidence/history"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/health/monitor"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/setup"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/publisher"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/replication"
	"github.com/relay/relay/slot"
)

// RunOptions configure Run.
type RunOptions struct {
	Pump       pump.Config   // limits and timeouts; Run fills in names, connections and hooks
	Retention  time.Duration // delivered rows older than this are deleted; 0: never
	AuditEvery time.Duration // the least pause between two passes of the audit; 0: the default; negative: no audit
	SweepRate  int64         // the bytes a second at which the audit sweeps a large table; 0: the default; negative: never

	Version  string
	Listen   string // the address of the page, if the caller knows it
	Payloads bool   // the page shows headers and bodies
	// Serve receives the handler of page, probes and metrics. Run calls stop before it returns.
	Serve func(http.Handler) (stop func())
	// Find answers the page's search for an event. May be nil.
	Find func(ctx context.Context, in servers.Config, id string) finding.List
}

func (o RunOptions) sweeps() bool { return o.AuditEvery >= 0 && o.SweepRate >= 0 }

// Validate checks the options without a connection.
func (p Pipeline) Validate(o RunOptions) error { return p.pumpConfig(o).Validate() }

// Run delivers events until ctx ends, then drains and returns nil. It returns an error only if a retry cannot help.
//
// A relay is built for one set-up, and a follower compares that with the stored one at each inspection. If the stored
// set-up changes or is lost, the follower stops the relay with that cause, and Run starts another.
func (p Pipeline) Run(ctx context.Context, o RunOptions) error {
	// The first connection would survey the hosts, too, but its time limit is too short for a distant one.
	servers.Survey(ctx, p.Config)

	// Reading the stored set-up now only saves a restart, so an error does not matter. If PostgreSQL does not answer,
	// the follower stops the relay before it acts on defaults.
	quick, cancel := context.WithTimeout(ctx, time.Second)
	p, _ = p.Resolve(quick)
	cancel()

	var stopServing func()
	o.Serve, stopServing = serveAcrossRelays(o.Serve)
	defer stopServing()
	f := p.newFollower(o)
	defer p.retryStarts(ctx, f.start.unstored)()
	for {
		stoppedFor, err := f.runRelay(ctx, o)
		switch {
		case ctx.Err() != nil:
			return err
		case errors.Is(stoppedFor, errSetupLost):
			if f.Pipeline, err = f.awaitLostSetup(ctx, f.unreadable); err != nil || ctx.Err() != nil {
				return err
			}
			f.lossJudged = true
		case errors.Is(stoppedFor, errSetupChanged):
			updated, err := f.updated()
			if err != nil {
				return err
			}
			p.Log.Info("restarting with the stored set-up", "changes", setup.Diff(f.effective(), updated.effective()).String())
			f.Pipeline = updated
		default:
			return cmp.Or(stoppedFor, err)
		}
	}
}

// serveFunc is the type of RunOptions.Serve.
type serveFunc = func(http.Handler) (stop func())

// serveAcrossRelays lets the relays of one run share a single call of the caller's serve, so that probes are answered
// between two relays, too. Each relay passes its handler to perRelay, and stop ends the serving for good.
func serveAcrossRelays(serve serveFunc) (perRelay serveFunc, stop func()) {
	var current Switch
	unserve := func() {} // until the first relay has a handler
	begin := sync.OnceFunc(func() { unserve = serve(&current) })
	perRelay = func(h http.Handler) func() {
		current.Serve(h)
		begin()
		return func() {} // h stays until the next relay replaces it
	}
	return perRelay, func() { unserve() }
}

// newFollower returns the follower for all relays of a run.
func (p Pipeline) newFollower(o RunOptions) *follower {
	options := setup.Leader{ConfirmDelay: o.Pump.ConfirmDelay, RepairLostSlot: p.RepairLostSlot, NoSweep: !o.sweeps(), Retention: o.Retention > 0}
	start := serverStart{patience: cmp.Or(o.Pump.SessionTimeout, replication.DefaultTimeout) / 3, unstored: make(chan history.LeaderServer, 1)}
	return &follower{Pipeline: p, lastStored: p.Stored, options: options, start: start}
}

// runRelay runs one relay to its end, and returns its error. stoppedFor is the cause with which the follower or ctx has
// stopped it, or nil.
func (f *follower) runRelay(ctx context.Context, o RunOptions) (stoppedFor, err error) {
	running, stop := context.WithCancelCause(ctx)
	f.stop = stop
	err = f.relay(running, o, f)
	stoppedFor = context.Cause(running)
	stop(nil)
	return stoppedFor, err
}

// relay assembles and runs a relay for one set-up: the pump, its monitor, and the workers beside it. Those ask for the
// pump's status, and the pump calls their hooks, so they are created first and get the status afterwards.
func (p Pipeline) relay(ctx context.Context, o RunOptions, f *follower) error {
	config := p.pumpConfig(o)
	facts := p.monitorFacts(o, config.Publisher)
	m := monitor.New(facts, p.Log)
	p.Log = m.Log
	config.Observe = m.Observe
	m.Find = referToTrace
	if o.Find != nil {
		m.Find = func(ctx context.Context, id string) finding.List { return o.Find(ctx, p.Config, id) }
	}
	draining := context.WithoutCancel(ctx) // a relay that drains still connects, and still answers
	recorder := reconcile.NewRecorder(p.Config)
	config = p.withLedger(config, recorder)

	keeper := &partitionKeeper{Pipeline: p, every: retentionPause(o.Retention), began: make(chan struct{}, 1)}
	keeper.register(m.Metrics.Registry)
	config.Leading = func(ctx context.Context) {
		keeper.leading()
		recorder.From(f.leading(ctx))
	}
	healer := &healer{Pipeline: p, options: o}
	defer healer.planned.Close()
	healer.register(m.Metrics.Registry)
	if p.RepairLostSlot {
		config.Heal = func(ctx context.Context, s slot.State) (bool, error) { return healer.heal(ctx, s, f.wantsFailover()) }
	}
	watch := &settingsWatch{Pipeline: p}
	hosts := hostWatch{Pipeline: p, due: make(chan struct{}, 1)}
	config.Inspected = func(ctx context.Context, conn *pgx.Conn, catalog slot.State) error {
		watch.inspected(ctx, conn)
		hosts.inspected(conn, catalog)
		keeper.inspected(catalog)
		return f.inspected(ctx, conn, catalog)
	}

	relay := pump.New(config, func() (*pgx.ConnConfig, error) { return p.DatabaseFor(draining) }, p.Log)
	f.status = relay.Status
	watch.status = relay.Status
	keeper.status = relay.Status
	auditor := &audit.Auditor{
		Config: p.Config, Every: cmp.Or(o.AuditEvery, audit.DefaultEvery), Relay: relay, Recorder: recorder, Log: p.Log,
		SweepRate: cmp.Or(o.SweepRate, audit.DefaultSweepRate), SendLate: healer.sendLate,
	}
	m.Audit = auditor.Summary
	m.LastRollback = auditor.LastRollback
	m.StreamSettled = watch.settledAt
	m.Hosts = hosts.findings
	worker := &retentionWorker{Pipeline: p, age: o.Retention, status: relay.Status, partitions: keeper}
	worker.register(m.Metrics.Registry)

	// Each of these calls starts its work now, and returns the function that stops it.
	defer m.Watch(draining, relay, watch.open)()
	defer o.Serve(m.Handler())()
	p.Log.Info("relay starts", "version", facts.Version, "slot", facts.Slot, "table", facts.Table,
		"stream", facts.Stream, "subject", facts.Subject, "postgres", facts.Postgres, "nats", facts.NATS)
	defer recorder.Start(ctx, p.Log)()
	defer auditor.Start(ctx)()
	defer keeper.start(ctx)()
	defer worker.start(ctx)()
	defer hosts.start(ctx)()
	return relay.Run(ctx)
}

// monitorFacts returns what the monitor shows of a relay's settings.
func (p Pipeline) monitorFacts(o RunOptions, publishing publisher.Config) monitor.Facts {
	return monitor.Facts{
		Version: o.Version, Slot: p.Slot.Slot, Table: p.Slot.TableNames(), Postgres: p.Where(),
		Stream: p.Stream, Subject: p.Subject.String(), Fence: p.Fence, NATS: p.NATS.Servers(), Listen: o.Listen, Payloads: o.Payloads,
		Complete: p.Typed, Window: publishing.Window, WindowBytes: publishing.WindowBytes,
	}
}

// withLedger returns config with the hooks by which the pump writes receipts, and asks for the last commit.
func (p Pipeline) withLedger(config pump.Config, recorder *ledger.Recorder) pump.Config {
	config.Publisher.Stored = recorder.Stored
	config.Publisher.Duplicate = recorder.Duplicate
	config.Receipts = recorder
	config.LastCommit = func(ctx context.Context, conn *pgx.Conn, of slot.Stream) (time.Time, error) {
		return reconcile.LastCommit(ctx, conn, p.Slot, of)
	}
	return config
}

// pumpConfig returns the caller's options for the pump, with the pipeline's names, connections and hooks for parked
// events, and with defaults for the window.
func (p Pipeline) pumpConfig(o RunOptions) pump.Config {
	c := o.Pump
	c.Slot = p.Slot
	c.Keep = p.keep
	c.KeepReused = p.keepReused
	c.Connect = p.Connect
	c.Publisher.Conn = p.NATS
	c.Publisher.Stream = p.Stream
	c.Publisher.Template = p.Subject
	c.Publisher.Fence = p.Fence
	c.Publisher.Window = cmp.Or(c.Publisher.Window, publisher.DefaultWindow)
	c.Publisher.WindowBytes = cmp.Or(c.Publisher.WindowBytes, publisher.DefaultWindowBytes)
	return c
}

// referToTrace answers the page's search where the caller has none.
func referToTrace(_ context.Context, id string) (l finding.List) {
	l.Unknown(id, "not searched")
	l.Add(finding.Unknown, "because", "", "", "an embedded relay does not search for events")
	l.Add(finding.OK, "next", "", "relay trace "+quote.Shell(id), "")
	return l
}

// keep records parked events.
func (p Pipeline) keep(ctx context.Context, ids []string) error {
	return p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error { return slot.Park(ctx, conn, p.Slot, ids) })
}

func (p Pipeline) keepReused(ctx context.Context, ids []string) error {
	return p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error { return slot.ParkReused(ctx, conn, p.Slot, ids) })
}
