package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/limits"
	"github.com/relay/relay/internal/sandbox"
)

// consumersRate is the default of --rate with --consumers. Services whose commits are slow can keep up with it.
const consumersRate = 30

// The table effects has no key, so it takes whatever the consumers do. excused has the events that a service's filter
// may have left out. The operator does not mend a poisoned event while it is neglected. written counts the writer's events.
const consumerTables = `
	CREATE TABLE effects (n bigint GENERATED ALWAYS AS IDENTITY, service text, event_id uuid, at timestamptz DEFAULT clock_timestamp());
	CREATE TABLE poisoned (service text, event_id uuid, mended bool DEFAULT false, neglected bool DEFAULT false);
	CREATE TABLE excused (service text, event_id uuid);
	CREATE TABLE starts (service text, at timestamptz, effects bigint);
	CREATE TABLE written AS SELECT 0 AS previous, 0 AS events;`

// market is a relay and several services that consume its stream, each with several replicas. Once it is open, its
// fields do not change, and the writer, the operator and the faults share it.
type market struct {
	pg          *sandbox.Postgres
	db          *pgxpool.Pool      // never through the pooler
	standby     *pgxpool.Pool      // nil: there is none
	pooler      *sandbox.PgBouncer // nil without one
	servicesURL string             // of the database
	broker      *broker
	maxAge      time.Duration // of the stream; 0: none

	relay    *sandbox.Process
	services []*service
	watcher  *inboxWatcher // nil with --lasting

	log      *os.File     // of all children, and of the faults
	diary    *slog.Logger // writes to log
	keepsLog bool         // also after a round without an error, because another program judges that round
	// absences tell when a service was cut off from its database, or one of its replicas was killed or frozen. A spared
	// service has only the first kind.
	absences  absences
	deletions absences // of JetStream consumers, until the watcher has seen the new ones
	closers   []func() error
}

// wreakConsumers causes faults in the consumers, or does routine work on them, and then compares their effects with
// the outbox.
func wreakConsumers(ctx context.Context, opts options, out io.Writer) (err error) {
	log, err := os.CreateTemp(opts.logs, "chaos-consumers-*.log")
	if err != nil {
		return err
	}
	m := &market{log: log, diary: slog.New(slog.NewTextHandler(log, nil))}
	defer func() { err = m.close(err) }()
	if opts.lasting != "" {
		return m.recordLasting(ctx, opts, out)
	}
	if opts.routine {
		m.maxAge = routineMaxAge
		if err := m.open(ctx, routineSetup()); err != nil {
			return err
		}
		return m.doRoutine(ctx, opts, out)
	}
	setup := drawSetup(opts.seed)
	_, _ = fmt.Fprintf(io.MultiWriter(out, log), "seed %d: %d events a second for %d s, and a fault every %s in each service\n%s\n",
		opts.seed, opts.rate, opts.seconds, opts.every, setup)
	if err := m.open(ctx, setup); err != nil {
		return err
	}
	if setup.aging != nil { // verify and the watcher would otherwise excuse each message of the round as pruned
		ctx = limits.With(ctx, limits.Set{PruneMargin: pruneMargin})
	}
	return m.doFaults(ctx, opts, setup.aging, out)
}

// round is a market by itself, or an aging one.
type round interface {
	causeFaults(context.Context, options) error
	judge(context.Context, io.Writer) error
}

// doFaults writes events and causes faults for the given time, and then judges. With a plan, the faults are one step of
// an aging round. The operator works until the verdict.
func (m *market) doFaults(ctx context.Context, opts options, plan *agingPlan, out io.Writer) error {
	if err := m.awaitConsumers(ctx); err != nil {
		return err
	}
	if err := m.startWatcher(ctx); err != nil {
		return err
	}
	if err := m.refuseOneCommit(ctx); err != nil {
		return err
	}
	working, stop := context.WithCancelCause(ctx)
	var operator sync.WaitGroup
	defer operator.Wait()
	defer stop(nil)
	operator.Go(func() { stop(m.operate(working)) })
	var r round = m
	if plan != nil {
		r = newAging(m, *plan, out)
	}
	if err := r.causeFaults(working, opts); err != nil {
		return errors.Join(err, context.Cause(working))
	}
	m.diary.Info("the faults are over")
	verdict := r.judge(ctx, out)
	return errors.Join(verdict, context.Cause(working))
}

// causeFaults writes events, and troubles the servers and each service, for the given time.
func (m *market) causeFaults(ctx context.Context, opts options) error {
	earlier, err := m.written(ctx)
	if err != nil {
		return err
	}
	end := time.Now().Add(time.Duration(opts.seconds) * time.Second)
	tasks := []task{
		func(ctx context.Context) error { return m.write(ctx, earlier, opts.rate, end) },
		func(ctx context.Context) error {
			return m.troubleServers(ctx, draws(opts.seed, serverDraws), opts.every, end)
		},
	}
	for i, s := range m.services {
		tasks = append(tasks, func(ctx context.Context) error {
			return m.trouble(ctx, s, draws(opts.seed, serviceDraws+i), opts.every, end)
		})
	}
	return together(ctx, tasks)
}

type task func(context.Context) error

// together runs tasks at the same time. The first error ends the others, and is returned.
func together(ctx context.Context, tasks []task) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var running sync.WaitGroup
	for _, do := range tasks {
		running.Go(func() {
			if err := do(ctx); err != nil {
				stop(err)
			}
		})
	}
	running.Wait()
	return context.Cause(ctx)
}

// open starts the servers, the relay and the services.
func (m *market) open(ctx context.Context, setup marketSetup) (err error) {
	if err := m.startDatabase(ctx, setup); err != nil {
		return err
	}
	if m.broker, err = startBroker(ctx, false); err != nil {
		return err
	}
	m.closers = append(m.closers, m.broker.close)
	if err := m.startRelay(ctx); err != nil {
		return err
	}
	if _, err := m.db.Exec(ctx, inbox.DDL()+consumerTables+evidenceTables); err != nil {
		return err
	}
	for _, kind := range setup.services {
		if err := m.startService(ctx, kind); err != nil {
			return err
		}
	}
	return nil
}

// createOutbox creates the outbox, the stream and the slot.
func (m *market) createOutbox(ctx context.Context) error {
	createStream := []string{"stream", "create", fmt.Sprint("--replicas=", max(1, len(m.broker.nodes)))}
	if m.maxAge > 0 {
		createStream = append(createStream, "--max-age="+m.maxAge.String(), "--duplicate-window="+m.maxAge.String())
	}
	for _, create := range [][]string{{"outbox", "create"}, createStream, {"slot", "create"}} {
		try := func() error { return relayCommand(ctx, m.relayArgs(create...)) }
		if err := persist(ctx, create[0]+" create", try); err != nil {
			return err
		}
	}
	return nil
}

// startRelay creates the outbox, and starts its relay.
func (m *market) startRelay(ctx context.Context) (err error) {
	if err := m.createOutbox(ctx); err != nil {
		return err
	}
	if m.relay, err = m.child(ctx, childKind, m.relayArgs("run", "--listen=")); err != nil {
		return err
	}
	m.closers = append(m.closers, m.relay.Close)
	return nil
}

// close ends all processes, and adds its errors to the result of the round. After a failure it keeps the logs.
func (m *market) close(result error) error {
	if result != nil && m.pg != nil {
		result = errors.Join(result, m.keepPostgresLog())
	}
	for _, closer := range slices.Backward(m.closers) {
		result = errors.Join(result, closer())
	}
	if err := errors.Join(result, m.log.Close()); err != nil {
		return fmt.Errorf("%w\nthe log is in %s", err, m.log.Name())
	}
	if m.keepsLog {
		return nil
	}
	return os.Remove(m.log.Name())
}

// keepPostgresLog copies the server's log, which is deleted with the server, beside that of the round.
func (m *market) keepPostgresLog() error {
	text, err := m.pg.Log()
	if err != nil {
		return err
	}
	return os.WriteFile(strings.TrimSuffix(m.log.Name(), ".log")+"-postgres.log", []byte(text), 0o600)
}

func (m *market) names() (all []string) {
	for _, s := range m.services {
		all = append(all, s.Name)
	}
	return all
}

func (m *market) databaseURL() string { return m.pg.URL("postgres") }

func (m *market) relayArgs(command ...string) []string {
	return append(command,
		"--database-url", m.databaseURL(), "--nats-url", m.broker.url, "--subject", partitionedSubject)
}

func (m *market) child(ctx context.Context, kind string, args []string) (*sandbox.Process, error) {
	config := sandbox.ProcessConfig{Args: args, Env: []string{childEnv + "=" + kind}, Output: m.log}
	return sandbox.StartProcess(ctx, config)
}

// pause is sleep with an error.
func pause(ctx context.Context, d time.Duration) error {
	sleep(ctx, d)
	return ctx.Err()
}
