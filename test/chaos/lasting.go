package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"strconv"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"golang.org/x/sync/errgroup"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/limits"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/rig"
)

// A round with --lasting passes faster than the time that it records. An election or a takeover takes as long as ever,
// so the factor must leave the alerts' ten minutes well above those.
const (
	speedUp       = 20
	lastingMinute = time.Minute / speedUp
	lastingRound  = 27 * lastingMinute // after the fault has begun
)

// The services of a round with --lasting. The newcomer starts without history, and gets only refunds.
const (
	faultyService   = "faulty"
	healthyService  = "healthy"
	newcomerService = "newcomer"
)

// lasting is a market with two relays, in which one fault lasts to the end.
type lasting struct {
	*market
	fault  lastingFault
	relays [2]*member
	began  time.Time // of the record
}

// recordLasting plays the seed's fault, and writes to a file what Prometheus would have scraped, and what became of each
// event. It does not judge that record: a test in deploy does, which has Prometheus's engine.
func (m *market) recordLasting(ctx context.Context, opts options, out io.Writer) error {
	m.keepsLog = true
	l := &lasting{market: m, fault: drawLastingFault(opts.seed)}
	_, _ = fmt.Fprintf(io.MultiWriter(out, m.log), "seed %d: %s\n", opts.seed, l.fault)
	if err := l.open(ctx); err != nil {
		return err
	}
	l.began = time.Now()
	record := lastingRecord{Fault: l.fault}
	over := make(chan struct{})
	tasks, working := errgroup.WithContext(ctx)
	tasks.Go(func() (err error) {
		record.Scrapes, err = l.scrapeUntil(working, over)
		return err
	})
	tasks.Go(func() error {
		defer close(over)
		return l.play(working)
	})
	if err := tasks.Wait(); err != nil {
		return err
	}
	if err := errors.Join(l.service(healthyService).checkRunning(), l.service(newcomerService).checkRunning()); err != nil {
		return err
	}
	events, err := l.readEvents(ctx)
	if err != nil {
		return err
	}
	record.Events = events
	text, err := json.Marshal(record)
	if err != nil {
		return err
	}
	return os.WriteFile(opts.lasting, text, 0o600)
}

// open starts the servers and the relays, stores a refund as the stream's history, and then starts the services.
func (l *lasting) open(ctx context.Context) error {
	if err := l.startDatabase(ctx, marketSetup{commits: fastCommits}); err != nil {
		return err
	}
	if err := l.startNATS(ctx); err != nil {
		return err
	}
	if err := l.createOutbox(ctx); err != nil {
		return err
	}
	if _, err := l.db.Exec(ctx, inbox.DDL()+consumerTables+culpritCalls); err != nil {
		return err
	}
	if err := l.startRelays(ctx); err != nil {
		return err
	}
	if err := l.commit(ctx, "refund", "0", "{}"); err != nil {
		return err
	}
	if err := l.awaitHistory(ctx); err != nil {
		return err
	}
	for _, kind := range l.fault.services() {
		if err := l.startService(ctx, kind); err != nil {
			return err
		}
	}
	return l.awaitConsumers(ctx)
}

func (f lastingFault) services() []serviceKind {
	kinds := []serviceKind{
		{Name: faultyService, Hold: f.Hold, Partitions: f.Partitions, Fault: f.Handler},
		{Name: healthyService, Hold: f.Hold, Partitions: f.Partitions, Fault: flaky, Replicas: 2},
		{Name: newcomerService, Topics: []string{"refund"}, WithoutHistory: true},
	}
	for i := range kinds {
		k := &kinds[i]
		k.Replicas = max(k.Replicas, 1)
		k.SpedUp = true
		k.Concurrency = 4
		k.AckWait = 4 * time.Second
		k.Timeout = 30 * time.Second
	}
	return kinds
}

// startNATS starts the broker. If the fault has a refusal, it is that of a real permission of the relays' user.
func (l *lasting) startNATS(ctx context.Context) (err error) {
	if !l.fault.Refused {
		if l.broker, err = startBroker(ctx, l.fault.Cluster); err != nil {
			return err
		}
		l.closers = append(l.closers, l.broker.close)
		return nil
	}
	denyList := &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{"$JS.API.CONSUMER.LIST.>"}}}
	n, err := sandbox.StartNATS(ctx, sandbox.NATSConfig{Configure: func(o *server.Options) {
		o.Users = []*server.User{{Username: "anyone"}, {Username: "relay", Password: "secret", Permissions: denyList}}
		o.NoAuthUser = "anyone"
	}})
	if err != nil {
		return err
	}
	l.broker = &broker{url: n.URL(), close: n.Close}
	l.closers = append(l.closers, n.Close)
	return nil
}

// startRelays starts two relays, whose pauses between two inspections of the stream are sped up. Each has a log of its
// own, from which its address is read.
func (l *lasting) startRelays(ctx context.Context) error {
	program := rig.Relay{Limits: limits.Set{StreamPause: 2 * time.Second / speedUp, StreamBackoff: 30 * time.Second / speedUp}}
	args := l.relayArgs("run", "--listen=127.0.0.1:0")
	if l.fault.Refused {
		args = append(args, "--nats-user=relay", "--nats-password=secret")
	}
	for i := range l.relays {
		name := "relay" + strconv.Itoa(i)
		log, err := os.CreateTemp("", "relay-chaos-"+name+"-*.log")
		if err != nil {
			return err
		}
		relay := &member{name: name, program: program, args: args, log: log}
		l.relays[i] = relay
		l.closers = append(l.closers, func() error { return errors.Join(relay.close(), l.adoptLog(log)) })
		if err := relay.start(ctx); err != nil {
			return err
		}
	}
	return nil
}

// adoptLog moves a relay's log to the end of the round's.
func (l *lasting) adoptLog(log *os.File) error {
	_, err := io.Copy(l.log, io.NewSectionReader(log, 0, math.MaxInt64))
	return errors.Join(err, log.Close(), os.Remove(log.Name()))
}

func (l *lasting) commit(ctx context.Context, topic, aggregate, payload string) error {
	_, err := l.db.Exec(ctx, `INSERT INTO outbox (topic, aggregate_id, payload) VALUES ($1, $2, $3)`, topic, aggregate, payload)
	return err
}
