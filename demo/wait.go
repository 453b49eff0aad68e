package main

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/relay/relay/internal/sandbox"
)

const (
	writeLimit = 30 * time.Minute // enough for a million events
	stallLimit = 20 * time.Second // without anything stored, delivered or confirmed
)

func (d *demo) storedAtLeast(ctx context.Context, n int) error {
	return d.until(ctx, writeLimit, "the relay has stored more", func() (bool, error) {
		stored, err := d.world.stored(ctx)
		return stored >= n, err
	})
}

// written waits until the writers have committed all events of startWriting.
func (d *demo) written(ctx context.Context, done *atomic.Bool) error {
	return d.until(ctx, writeLimit, "the orders are written", func() (bool, error) { return done.Load(), nil })
}

// settle waits until all events are stored, confirmed and shipped. It also returns when nothing has moved for
// stallLimit: the balance then shows what is missing.
func (d *demo) settle(ctx context.Context) error {
	end, err := d.world.lsn(ctx, "SELECT pg_current_wal_insert_lsn()")
	if err != nil {
		return err
	}
	var last [3]int
	moved := time.Now()
	return d.until(ctx, writeLimit, "everything is delivered", func() (bool, error) {
		confirmed, err := d.world.confirmed(ctx)
		if err != nil {
			return false, err
		}
		stored, err := d.world.stored(ctx)
		if err != nil {
			return false, err
		}
		delivered, idle, err := d.consumer.state(ctx)
		if err != nil {
			return false, err
		}
		if now := [3]int{int(confirmed), stored, delivered}; now != last {
			last, moved = now, time.Now()
		}
		return confirmed >= end && idle || time.Since(moved) > sandbox.Stretch(stallLimit), nil
	})
}

// recorded waits until the ledger has the receipt of the last stored event. A slow write holds a confirmation back only briefly,
// and a backup without any receipt could not show that the table keeps its rows.
func (d *demo) recorded(ctx context.Context) error {
	return d.until(ctx, writeLimit, "the receipts are written", func() (written bool, err error) {
		stored, err := d.world.stored(ctx)
		if err != nil {
			return false, err
		}
		err = d.world.admin.QueryRow(ctx, `SELECT coalesce(max(last_seq), 0) >= $1 FROM relay_state.ledger`, stored).Scan(&written)
		return written, err
	})
}

const progressEvery = 100 * time.Millisecond

// until waits like sandbox.Until, and shows the progress on a terminal.
func (d *demo) until(ctx context.Context, limit time.Duration, what string, ask func() (bool, error)) error {
	return sandbox.Until(ctx, limit, what, func() (bool, error) {
		if d.story.live && time.Since(d.progressAt) > progressEvery {
			d.progressAt = time.Now()
			stored, err := d.world.stored(ctx)
			if err != nil {
				return false, err
			}
			shipped, err := d.consumer.shipped(ctx)
			if err != nil {
				return false, err
			}
			d.story.now(fmt.Sprintf("committed %s of %s, stored %s, shipped %s", count(d.orders.count()), count(d.opts.events),
				count(stored), count(shipped)))
		}
		return ask()
	})
}
