package main

import (
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/rig"
	"github.com/relay/relay/test/setups"
)

// The counts of a run with --migrations. The migrator has the first four, and relay's logs the others.
const (
	allMigrations    = "migrations beside a comparison"
	rewrites         = "of them rewrote the table"
	forcedMigrations = "of them ended while NATS was silent"
	inSendMigrations = "of those met a repair's event in flight"
	gaveWayIn        = "times relay gave way in "
)

// locker is a command that locks the outbox.
type locker struct {
	command string
	sends   bool // events, while it holds the lock
	brief   bool // it has released the lock when it asks NATS
	oneIn   int  // of its runs meets a migration; the frequent commands would otherwise take all the time
}

func lockers() []locker {
	return []locker{
		{command: "run", sends: true, oneIn: 2},
		{command: "verify", brief: true, oneIn: 5},
		{command: "repair", sends: true, oneIn: 1},
		{command: "accept", oneIn: 1},
	}
}

func migrationCounts() []string {
	names := []string{allMigrations, rewrites, forcedMigrations, inSendMigrations, droppedPartitions, vanishedEvents}
	for _, l := range lockers() {
		names = append(names, gaveWayIn+l.command)
	}
	return names
}

// takesMigrations reports whether migrations arrive during a step. The other steps hold locks of their own, crash a
// server, or kill relay: a message that the migrator has delayed would then be stored after the record was closed.
func takesMigrations(step string) bool {
	return slices.Contains([]string{
		"start", "recreate-slot", "advance-slot", "miss-window",
		"verify", "verify-caught-up", "audit", "repair", "accept", "accept-one", "recover",
	}, step)
}

// migrating is the part of a round that --migrations adds. It has its own generator, so a seed keeps its steps.
type migrating struct {
	migrator *rig.Migrator // nil without --migrations
	arrivals *rand.Rand    // nil during a step without migrations
	commands map[*sandbox.Process]string
}

func (r *round) startMigrator() {
	if !r.migrations {
		return
	}
	r.migrator = get(rig.StartMigrator(r.ctx, r.server.Addr(), setups.Role))
	r.closers = append(r.closers, r.migrator.Close)
	r.commands = map[*sandbox.Process]string{}
}

// natsURL returns the address of NATS for relay.
func (r *round) natsURL() string {
	if r.migrator != nil {
		return r.migrator.NATSURL()
	}
	return r.server.URL()
}

// amidMigrations takes the step with a number, and lets migrations meet the commands that it starts.
func (r *round) amidMigrations(number int, s step) {
	if r.migrator != nil && takesMigrations(s.name) {
		r.arrivals = rand.New(rand.NewPCG(^r.seed, uint64(number)))
	}
	s.do(r)
	r.arrivals = nil
	r.settleMigrations()
}

// planMigration runs before a command line starts. It returns the command's name if that locks the outbox.
func (r *round) planMigration(line string) (command string) {
	i := slices.IndexFunc(lockers(), func(l locker) bool { return strings.HasPrefix(line, "relay "+l.command) })
	if i < 0 || r.migrator == nil {
		return ""
	}
	l := lockers()[i]
	if r.arrivals != nil && r.arrivals.IntN(l.oneIn) == 0 {
		migration := rig.DrawMigration(r.arrivals, l.sends)
		if l.brief {
			migration = rig.DrawUnlockedMigration(r.arrivals)
		}
		migration.Rewrites = r.arrivals.IntN(3) == 0
		r.logf("a migration is planned: %+v", migration)
		r.migrator.Plan(r.pg.URL(database), migration)
	}
	return l.command
}

// wasRewritten reports whether a step or a migration may have given the rows the id of a later transaction.
func (r *round) wasRewritten() bool {
	return r.rewritten || r.migrator != nil && r.migrator.RewriteHasBegun()
}

// settleMigrations waits for a running migration, and checks that all have succeeded.
func (r *round) settleMigrations() {
	if r.migrator == nil {
		return
	}
	ended, err := r.migrator.Settle()
	if err != nil {
		givesWay.failf("%v", err)
	}
	if arrived := ended.All - r.counts[allMigrations]; arrived > 0 {
		r.logf("%d migrations have ended", arrived)
		r.count(allMigrations, arrived)
		r.count(rewrites, ended.Rewrites-r.counts[rewrites])
		r.count(forcedMigrations, ended.Forced-r.counts[forcedMigrations])
		r.count(inSendMigrations, ended.InSend-r.counts[inSendMigrations])
	}
}

// countGivingWay counts what the commands of the round have logged.
func (r *round) countGivingWay() {
	for p, command := range r.commands {
		r.count(gaveWayIn+command, strings.Count(p.Tail(), rig.GivingWay))
	}
}

// gaveWay reports whether relay has given way in any round. The end of a migration does not prove that, since a command
// also releases its lock when it gives up on NATS.
func (s *series) gaveWay() bool {
	return slices.ContainsFunc(lockers(), func(l locker) bool { return s.tallies[gaveWayIn+l.command].count > 0 })
}
