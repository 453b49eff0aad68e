package main

import (
	"context"
	"errors"
	"strings"

	"github.com/relay/relay/internal/sandbox"
)

var failover = step{name: "failover", title: "a PostgreSQL that fails over", standby: true}

func (w *world) addStandby(ctx context.Context) (err error) {
	if w.standby, err = w.pg.StartStandby(ctx); err != nil {
		return err
	}
	w.closers = append(w.closers, w.standby.Close)
	return w.connect(ctx)
}

// failOver promotes the standby while n events are undelivered. The running relay has to recover unattended.
func (d *demo) failOver(ctx context.Context, r *relay, n int) error {
	w := d.world
	d.orders.writers = 1 // see survive
	d.story.chapter("The failover")
	if err := d.settle(ctx); err != nil {
		return err
	}
	if err := w.proxy.Refuse(ctx, true); err != nil {
		return err
	}
	w.proxy.Cut()
	if err := d.write(ctx, n); err != nil {
		return err
	}
	d.story.say("relay 1 was cut off from the primary, which committed %s.", things(n, "more order"))
	stored, err := w.stored(ctx)
	if err != nil {
		return err
	}
	if err := w.promote(ctx); err != nil {
		return err
	}
	d.story.say("%s", d.story.paint(red, "The primary crashed, and the standby was promoted. It has every order, but no replication slot."))
	missing := d.orders.count() - stored
	d.story.more("%s in the outbox table only.", things(missing, "event")+are(missing))

	d.story.chapter("The recovery")
	d.story.say("The order service writes to the new primary. Nobody types a command.")
	written := d.startWriting(ctx, d.opts.events-d.orders.count())
	var logged string
	err = d.until(ctx, reachLimit, "the relay has repaired the slot", func() (bool, error) {
		for logged = range strings.Lines(r.Tail()) {
			if strings.Contains(logged, "code=slot_repaired") {
				return true, nil
			}
		}
		return false, nil
	})
	if err != nil {
		return err
	}
	d.story.say("relay 1 found the new primary, sent the missing events first, and recreated the slot. Its log:")
	d.story.more("%s", strings.TrimSpace(logged))
	if err := d.written(ctx, written); err != nil {
		return err
	}
	return d.settle(ctx)
}

// promote crashes the primary once the standby has all its commits, and moves the demo to the standby.
func (w *world) promote(ctx context.Context) error {
	if _, err := w.endRecord(ctx); err != nil {
		return err
	}
	err := sandbox.Until(ctx, reachLimit, "the standby has caught up", func() (yes bool, err error) {
		err = w.admin.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_stat_replication
			WHERE application_name = 'walreceiver' AND flush_lsn >= pg_current_wal_flush_lsn())`).Scan(&yes)
		return yes, err
	})
	if err != nil {
		return err
	}
	if err := errors.Join(closeConn(ctx, w.admin), w.pg.Stop(ctx, sandbox.Immediate), w.standby.TakeOver(ctx)); err != nil {
		return err
	}
	w.pg = w.standby
	if err := w.connect(ctx); err != nil {
		return err
	}
	return w.beginRecord(ctx)
}
