//go:build linux

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/setups"
)

const (
	warmUp      = 2 * time.Second  // from the first delivery to the failover
	agedWarmUp  = 30 * time.Second // with preloaded rows, which must have left the window of a repair
	standbyLag  = 500 * time.Millisecond
	personDelay = time.Second // from a refusal to its fix, while the application writes on

	advanceSQL = "SELECT setval('outbox_id_seq', nextval('outbox_id_seq') + 1000000);"
)

// promotion is one failover of plain PostgreSQL, in which the standby has no copy of the slot.
type promotion struct {
	run
	circumstances
	migrating
	old, next *sandbox.Postgres
	address   *sandbox.Proxy
	running   []*sandbox.Process // the relays

	seen      observed
	backdated backdated

	onlySlow bool  // the writer's rate is the only goal that it has missed
	err      error // of the whole promotion
}

func (p *promotion) plot(ctx context.Context) error {
	if err := p.startPair(ctx); err != nil {
		return err
	}
	if err := p.startMigrator(ctx); err != nil {
		return err
	}
	if err := p.startTwoRelays(ctx); err != nil {
		return err
	}
	if err := p.preload(ctx); err != nil {
		return err
	}
	if err := p.primary.await(ctx, "has no lagging standby",
		"SELECT pg_current_wal_lsn() - replay_lsn < 1e6 FROM pg_stat_replication WHERE usename = 'postgres'"); err != nil {
		return err
	}
	if err := p.whileWriting(ctx, p.failOver); err != nil {
		return err
	}
	if err := p.conclude(ctx); err != nil {
		return err
	}
	p.say("%s, %s: %s", p.drawn, p.circumstances, &p.seen)
	p.onlySlow = p.seen.missesOnlyTheRate(p.drawn, p.circumstances)
	return p.seen.judge(p.drawn, p.circumstances)
}

func nodeOf(name string, pg *sandbox.Postgres) *node {
	return &node{name: name, addr: pg.Addr(), password: pg.Password(), host: &host{}}
}

// startPair starts NATS, a primary with the set-up, and its standby.
func (p *promotion) startPair(ctx context.Context) (err error) {
	settings := map[string]string{"track_commit_timestamp": fmt.Sprint(p.commitTimes), "wal_keep_size": fmt.Sprint(256+p.rows/500, "MB")}
	if p.old, err = sandbox.StartPostgres(ctx, sandbox.PostgresConfig{Major: p.major, Settings: settings}); err != nil {
		return err
	}
	p.closers, p.primary = append(p.closers, p.old.Close), nodeOf("the primary", p.old)
	if p.address, err = sandbox.StartProxy(ctx, p.old.Addr()); err != nil {
		return err
	}
	p.closers = append(p.closers, p.address.Close)
	if err := p.old.CreateDatabase(ctx, "shop"); err != nil {
		return err
	}
	if err := p.startOutbox(ctx, p.address.Addr()); err != nil {
		return err
	}
	if p.next, err = p.old.StartStandby(ctx); err != nil {
		return err
	}
	p.closers, p.standby = append(p.closers, p.next.Close), nodeOf("the standby", p.next)
	if p.multiHost {
		p.connectTo(p.standby.addr + "," + p.primary.addr)
	}
	return p.primary.await(ctx, "has a standby", "SELECT EXISTS (SELECT FROM pg_stat_replication WHERE state = 'streaming')")
}

func (p *promotion) startTwoRelays(ctx context.Context) error {
	p.running, p.relays = nil, nil
	for range 2 {
		addr, err := sandbox.FreeAddr(ctx)
		if err != nil {
			return err
		}
		if err := p.startRelay(ctx, addr); err != nil {
			return err
		}
	}
	return nil
}

func (p *promotion) startRelay(ctx context.Context, listen string) error {
	log, err := p.createLog(fmt.Sprint("relay", len(p.logFiles)+1))
	if err != nil {
		return err
	}
	relay, err := p.program.Start(ctx, log, p.runArgs(listen, "--log-format", "json", "--audit-every", "1s")...)
	if err == nil {
		p.closers, p.running, p.relays = append(p.closers, relay.Close), append(p.running, relay), append(p.relays, listen)
	}
	return err
}

func (p *promotion) whileWriting(ctx context.Context, do func(context.Context) error) error {
	var writing sync.WaitGroup
	defer writing.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	nodes := []*node{p.primary, p.standby}
	p.standby.fenced.Store(true)
	writing.Go(func() { write(ctx, &p.ledger, p.drawn, pace{64 * time.Millisecond, 5}, nodes...) }) // 312 events a second
	writing.Go(func() { p.doChores(ctx, nodes) })
	return do(ctx)
}

func (p *promotion) failOver(ctx context.Context) (err error) {
	if err := p.flowing(ctx); err != nil {
		return err
	}
	if p.backdates() {
		if err := p.awaitPoint(ctx); err != nil {
			return err
		}
	}
	warm := time.Now().Add(warmUp)
	if p.rows > 0 {
		warm = time.Now().Add(agedWarmUp)
	}
	if p.seen.prediction, err = p.predict(ctx); err != nil {
		return err
	}
	if err := pause(ctx, time.Until(warm)); err != nil {
		return err
	}
	// The goals assume a leader that has worked off the backlog of its start, which is slow with one message in flight.
	if err := p.flowing(ctx); err != nil {
		return err
	}
	old, from := p.ledger.server(), p.ledger.size()
	p.seen.rate = p.ledger.rate()
	if err := p.promote(ctx); err != nil {
		return err
	}
	first, err := p.awaitCommit(ctx, from, old)
	if err != nil {
		return err
	}
	if err := p.awaitOutcome(ctx); err != nil {
		return err
	}
	at, err := p.awaitDelivery(ctx, first)
	p.seen.delay, p.seen.outage = at.Sub(first.acked), at.Sub(p.seen.failed)
	if err == nil && p.twice && p.backdates() && p.seen.refusal == "" {
		err = p.failOverAgain(ctx)
	}
	return errors.Join(err, p.flowing(ctx), p.awaitBackdated(ctx))
}

// predict returns doctor's answer to whether a failover would heal.
func (p *promotion) predict(ctx context.Context) (string, error) {
	_, output, err := p.execute(ctx, "doctor --json")
	answer := regexp.MustCompile(`heal a failover\? ([^"]*)`).FindStringSubmatch(output)
	if answer == nil {
		return "", errors.Join(err, fmt.Errorf("doctor predicts nothing:\n%s", output))
	}
	return answer[1], err
}

// promote ends the primary, promotes the standby, and then lets relay and the application reach it.
func (p *promotion) promote(ctx context.Context) error {
	p.seen.failed = time.Now()
	if err := p.endPrimary(ctx); err != nil {
		return err
	}
	if p.drawn.Has(setups.ShortMaxAge) { // the stream loses all its messages meanwhile
		if err := pause(ctx, p.maxAge()+time.Second); err != nil {
			return err
		}
	}
	p.primary, p.standby = p.standby, p.primary
	p.planMigration(true)
	if err := p.unseen(ctx, p.next.TakeOver); err != nil {
		return err
	}
	if p.advances {
		if err := p.primary.query(ctx, "shop", advanceSQL); err != nil {
			return err
		}
	}
	if p.drawn.Has(setups.Bigserial) {
		if err := p.primary.query(ctx, "shop", "SELECT last_value FROM outbox_id_seq", &p.seen.sequence); err != nil {
			return err
		}
	}
	p.primary.fenced.Store(false)
	p.address.SetTarget(p.primary.addr)
	return nil
}

func (p *promotion) endPrimary(ctx context.Context) error {
	switch p.end {
	case switchover:
		return p.old.Stop(ctx, sandbox.Fast)
	case frozen:
		return p.freezePrimary()
	case crash:
	case lagging:
		var walsender int
		if err := p.primary.query(ctx, "postgres", "SELECT pid FROM pg_stat_replication WHERE usename = 'postgres'", &walsender); err != nil {
			return err
		}
		if err := syscall.Kill(walsender, syscall.SIGSTOP); err != nil {
			return err
		}
		if err := pause(ctx, standbyLag); err != nil {
			return err
		}
		if err := syscall.Kill(walsender, syscall.SIGKILL); err != nil { // it would keep the server from stopping
			return err
		}
	}
	return p.old.Stop(ctx, sandbox.Immediate)
}

// freezePrimary suspends all processes of the primary until the promotion is over.
func (p *promotion) freezePrimary() error {
	postmaster := p.old.PID()
	if err := syscall.Kill(postmaster, syscall.SIGSTOP); err != nil {
		return err
	}
	suspended := append(stopDescendants(postmaster), postmaster)
	p.closers = append(p.closers, func() error {
		for _, pid := range suspended {
			_ = syscall.Kill(pid, syscall.SIGCONT) // it may have exited before it was suspended
		}
		return nil
	})
	return nil
}

// awaitOutcome waits until a relay has recreated the slot. If all refuse instead, it pastes their fix.
func (p *promotion) awaitOutcome(ctx context.Context) error {
	const exitSlotLost = 5
	refused := false
	err := await(ctx, "a relay heals, or both refuse", func() (bool, error) {
		exits := 0
		for _, relay := range p.running {
			if relay.Running() {
				continue
			}
			if code, err := relay.Wait(ctx); err != nil || code != exitSlotLost {
				return true, errors.Join(err, fmt.Errorf("a relay exited with code %d", code))
			}
			exits++
		}
		refused = exits == len(p.running)
		return refused || p.logged("slot_repaired").Code != "", nil
	})
	if err == nil && refused {
		err = p.followRefusal(ctx)
	}
	p.seen.recovered = time.Now()
	p.planMigration(true) // the sweep sends the backdated events
	return err
}

// logLine is a part of a line of a relay's log.
type logLine struct {
	Code, Reason, Fix string
	Level, Compared   string
	Events            int
	EventID           string `json:"event_id"`
	Repeated          int    `json:"possible_duplicates"`
}

// logged returns a line with a code, zero if no relay has logged one.
func (p *promotion) logged(code string) logLine { return append(p.linesWith(code), logLine{})[0] }

func (p *promotion) linesWith(code string) (lines []logLine) {
	for _, path := range p.logFiles {
		text, _ := os.ReadFile(path) // what is missing is not found
		for one := range bytes.Lines(text) {
			if line := (logLine{}); json.Unmarshal(one, &line) == nil && line.Code == code {
				lines = append(lines, line)
			}
		}
	}
	return lines
}

// followRefusal plays the person: it pastes the statements and the first command of a refusal, and starts the relays.
func (p *promotion) followRefusal(ctx context.Context) error {
	refusal := p.logged("repair_refused")
	_, p.seen.refusal, _ = strings.Cut(refusal.Reason, "relay does not recreate it: ")
	if err := pause(ctx, personDelay); err != nil {
		return err
	}
	for line := range strings.SplitSeq(refusal.Fix, "\n") {
		line, _, _ = strings.Cut(line, "  #")
		if command, is := strings.CutPrefix(line, "relay "); is {
			return errors.Join(p.repair(ctx, command), p.startTwoRelays(ctx))
		}
		if !strings.HasSuffix(line, ";") {
			continue
		}
		if err := p.primary.query(ctx, "shop", line); err != nil {
			return err
		}
	}
	return fmt.Errorf("the refusal has no command: %+v", refusal)
}

// repair runs a repair, and consents.
func (p *promotion) repair(ctx context.Context, command string) error {
	p.planMigration(true)
	_, output, err := p.execute(ctx, command+" --yes --json")
	var done struct {
		Repeated *int `json:"possible_duplicates"`
	}
	if json.Unmarshal([]byte(output), &done) != nil || done.Repeated == nil {
		return errors.Join(err, fmt.Errorf("relay %s has failed:\n%s", command, output))
	}
	p.seen.announced += *done.Repeated
	return err
}

// verdicts is a part of the answer of relay verify.
type verdicts struct {
	Missing, Unknown int
	Reused           int        `json:"id_reused"`
	Intervals        []interval `json:"may_be_lost"`
}

func (p *promotion) verify(ctx context.Context) (v verdicts, err error) {
	_, output, err := p.execute(ctx, "verify --json")
	if err == nil {
		if err = json.Unmarshal([]byte(output), &v); err != nil {
			err = fmt.Errorf("relay verify: %w:\n%s", err, output)
		}
	}
	return v, err
}

// conclude follows the advice of verify on what is left, and compares the application's record with the stream.
func (p *promotion) conclude(ctx context.Context) (err error) {
	p.planMigration(false)
	if p.seen.left, err = p.verify(ctx); err != nil {
		return err
	}
	if p.seen.left.Reused > 0 {
		_, advice, err := p.execute(ctx, "verify")
		statement := regexp.MustCompile(`(?m)^WITH .*;$`).FindString(advice)
		if err = errors.Join(err, p.primary.query(ctx, "shop", statement)); err != nil || statement == "" {
			return errors.Join(err, fmt.Errorf("verify has no statement for the reused ids:\n%s", advice))
		}
	}
	if p.seen.left.Unknown > 0 && p.drawn.Has(setups.NoState) {
		if err := p.repair(ctx, "repair --where true"); err != nil {
			return err
		}
	}
	if err := p.settleMigrations(); err != nil {
		return err
	}
	written, err := p.drain(ctx)
	if err != nil {
		return err
	}
	for _, line := range p.linesWith("slot_repaired") {
		p.seen.announced += line.Repeated
	}
	p.seen.compare(&p.ledger, written, p.drawn, p.linesWith("event_left_out"))
	for _, line := range p.linesWith("events_missing") {
		if line.Level == "ERROR" { // the audit's; retention warns with that code of a row that a duty has yet to send
			p.seen.alarms++
		}
	}
	p.countPaths()
	p.countGivingWay()
	p.tally = &p.seen.tally
	return nil
}
