package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
)

const (
	pairRate = 100     // events a second
	pairRows = 200_000 // old ones: enough for the audit to treat the table as a large one

	unlimited      = -1 // as a connection limit
	fewConnections = 8  // a limit at which no relay keeps the connection of its inspections

	ownPairs = 2 // the number of contenders that pairsOf returns
)

// pairsOf returns a leader with a standby, once with free connections and once without. program is "" for the relay
// under test.
func pairsOf(name, program string) []contender {
	return []contender{
		{name: name, decodes: true, start: startingPair(program, unlimited)},
		{name: fmt.Sprintf("%s, `CONNECTION LIMIT %d`", name, fewConnections), decodes: true, start: startingPair(program, fewConnections)},
	}
}

// measurePair measures the fixed cost of the checklist's two relays, which matters most while events are rare.
func measurePair(ctx context.Context, _ *servers, cfg config) (*table, error) {
	cfg.pg, cfg.nats = "", ""
	cfg.sizes = []int{pairRows}
	t := &table{
		Caption: fmt.Sprintf("Single events of %d bytes beside %d old rows, %v for each count; %s.",
			cfg.payload, cfg.sizes[0], cfg.period, cfg.turnsText()),
		columns: []column{{"idle, % of a core", 2}, {"100 events/s, % of a core", 2}, {"of the bare reader", 2}},
	}
	all := []contender{{name: "a bare pgoutput reader", decodes: true, start: (*entrant).startEncryptedReader}}
	all = append(all, pairsOf("two relays", "")...)
	if cfg.against != "" {
		all = append(all, pairsOf("two of "+filepath.Base(cfg.against), cfg.against)...)
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	err := enterAll(ctx, cfg, fail, all, nil, func(all []*entrant) error { return comparePairs(ctx, t, all) })
	return t, errors.Join(context.Cause(ctx), err)
}

// comparePairs adds a row for each contender, and after a pair of --against the ratios of the own pair to that one.
func comparePairs(ctx context.Context, t *table, all []*entrant) error {
	busy, err := sideBySide(all, func(e *entrant, length time.Duration) error {
		_, err := e.deliver(ctx, pairRate, int(pairRate*length.Seconds()))
		return err
	})
	if err != nil {
		return err
	}
	idle, err := sideBySide(all, func(_ *entrant, length time.Duration) error { return pause(ctx, length) })
	if err != nil {
		return err
	}
	itself := func(f figure) figure { return f }
	for i, e := range all {
		t.addFor(e.setup, e.label, middle(idle[i]), middle(busy[i]), medianRatio(busy[i], busy[0], itself))
		if e.against {
			own := i - ownPairs
			t.addFor(e.setup, all[own].label+", as a ratio to that",
				medianRatio(idle[own], idle[i], itself), medianRatio(busy[own], busy[i], itself), unknown())
		}
	}
	return nil
}

// sideBySide lets all contenders do the same light work at the same time, so that the machine's drift meets them alike.
// It returns each one's turns, as PostgreSQL's percentage of a core.
func sideBySide(all []*entrant, work func(*entrant, time.Duration) error) ([][]figure, error) {
	turns := make([][]figure, len(all))
	errs := make([]error, len(all))
	var running sync.WaitGroup
	for i, e := range all {
		running.Go(func() { turns[i], errs[i] = e.coreShares(work) })
	}
	running.Wait()
	fmt.Fprintf(os.Stderr, "the turns of each row: %.2f\n", turns)
	return turns, errors.Join(errs...)
}

func (e *entrant) coreShares(work func(*entrant, time.Duration) error) (turns []figure, err error) {
	const leadIn = 20 * time.Second // two passes of the audit, which still compare the events from before
	if err := work(e, leadIn); err != nil {
		return nil, err
	}
	for range e.cfg.turns {
		began := time.Now()
		before := familyCPU(e.pg.PID())
		if err := work(e, e.cfg.period); err != nil {
			return nil, err
		}
		turns = append(turns, 100*(familyCPU(e.pg.PID())-before)/figure(time.Since(began).Seconds()))
	}
	return turns, nil
}

func (e *entrant) startEncryptedReader(ctx context.Context) error {
	e.login = e.pg.URLWithTLS(e.dbName)
	return inOrder(
		func() error { return e.settle(ctx) },
		func() error { return e.startBareReader(ctx) },
	)
}

func startingPair(program string, connections int) func(*entrant, context.Context) error {
	return func(e *entrant, ctx context.Context) error {
		e.program = program
		e.creator = program
		e.against = program != ""
		e.delivered = e.stored
		e.flags = []string{"--on-slot-lost=repair", "--retention=72h", "--yield-after=10s"}
		return inOrder(
			func() error { return e.settle(ctx) },
			func() error { return e.createSlot(ctx) },
			func() error { return e.useDeliveryRole(ctx, connections) },
			func() error { return e.startSweeping(ctx, "0") },
			func() error { return e.awaitLeading(ctx) },
			func() error { return e.startStandby(ctx) },
		)
	}
}

// useDeliveryRole lets the lane's relays log in as in the checklist: with an ordinary role, SCRAM and TLS.
func (l *lane) useDeliveryRole(ctx context.Context, connections int) error {
	const role = "delivery"
	password := newName()
	login, err := url.Parse(l.pg.URLWithTLS(l.dbName))
	if err != nil {
		return err
	}
	login.User = url.UserPassword(role, password)
	l.login = login.String()
	_, err = l.conn.Exec(ctx, fmt.Sprintf(`CREATE ROLE %[1]s LOGIN REPLICATION PASSWORD '%[2]s' CONNECTION LIMIT %[3]d IN ROLE pg_monitor;
		GRANT SELECT, DELETE ON outbox TO %[1]s; %[4]s`, role, password, connections, state.GrantSQL(role)))
	return err
}

// startStandby starts a second relay, whose early end fails the part.
func (e *entrant) startStandby(ctx context.Context) error {
	standby := *e.lane
	if err := standby.startSweeping(ctx, "0"); err != nil {
		return err
	}
	e.runBeside(ctx, func(ctx context.Context) error {
		_, err := standby.relay.Wait(ctx)
		return errors.Join(errors.New("the standby has ended: "+standby.relay.Tail()), err, standby.relay.Close())
	})
	return sandbox.Until(ctx, patience, "the second relay stands by", func() (bool, error) {
		return standby.log.find("standing by: the slot is held") != nil, nil
	})
}
