//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"

	"github.com/relay/relay/test/rig"
	"github.com/relay/relay/test/setups"
)

// migrating is the part of a promotion that --migrations adds.
type migrating struct {
	migrator *rig.Migrator // nil without --migrations
	arrivals *rand.Rand    // a generator of its own, so that a seed keeps its circumstances

	migrated rig.Migrations
	gaveWay  int // by the logs of relays and commands
}

func newMigrating(seed uint64) migrating { return migrating{arrivals: rand.New(rand.NewPCG(seed, 2))} }

// startMigrator puts the migrator between NATS and the relays and commands that start from now on.
func (p *promotion) startMigrator(ctx context.Context) (err error) {
	if !p.migrations {
		return nil
	}
	if p.migrator, err = rig.StartMigrator(ctx, p.broker.Addr(), setups.Role); err != nil {
		return err
	}
	p.closers = append(p.closers, p.migrator.Close)
	p.program.Env = append(p.program.Env, "NATS_URL="+p.migrator.NATSURL())
	return nil
}

// planMigration has a migration meet the next comparison on the promoted server: a repair's if it sends, and else
// verify's.
func (p *promotion) planMigration(sends bool) {
	switch {
	case p.migrator == nil:
	case sends:
		p.migrator.Plan(p.primary.url("shop"), rig.DrawMigration(p.arrivals, true))
	default:
		p.migrator.Plan(p.primary.url("shop"), rig.DrawUnlockedMigration(p.arrivals))
	}
}

// settleMigrations waits for a running migration, and returns the errors of all.
func (p *promotion) settleMigrations() (err error) {
	if p.migrator != nil {
		p.migrated, err = p.migrator.Settle()
	}
	return err
}

// countGivingWay notes how often relay has logged that.
func (p *promotion) countGivingWay() {
	p.gaveWay = int(p.commandsGaveWay.Load())
	for _, path := range p.logFiles {
		text, _ := os.ReadFile(path) // what is missing is not counted
		p.gaveWay += bytes.Count(text, []byte(rig.GivingWay))
	}
}

// reportMigrations prints how often relay has given way, and fails a run that has not tested it.
func reportMigrations(out io.Writer, all []*promotion) error {
	var sum migrating
	for _, p := range all {
		sum.migrated.All += p.migrated.All
		sum.migrated.Forced += p.migrated.Forced
		sum.migrated.InSend += p.migrated.InSend
		sum.gaveWay += p.gaveWay
	}
	_, err := fmt.Fprintf(out, "%d migrations beside a comparison; %d of them ended while NATS was silent, "+
		"%d of those with a repair's event in flight; relay gave way %d times\n",
		sum.migrated.All, sum.migrated.Forced, sum.migrated.InSend, sum.gaveWay)
	if sum.gaveWay == 0 {
		return errors.New("relay never gave way to a migration")
	}
	return err
}
