package reconcile

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/replication"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

const (
	pollEvery = 100 * time.Millisecond
	takeover  = 3 * time.Second // in which a standby takes an idle slot
)

// Forever is the [Options.Wait] without a limit.
const Forever time.Duration = math.MaxInt64

// waitSeconds returns the limit of the wait for a progress report, in which 0 means none.
func (c *Comparison) waitSeconds() uint64 {
	if c.Wait == Forever {
		return 0
	}
	return uint64(c.Wait.Seconds())
}

// catchUp waits until the slot has confirmed all rows, or finds out which of them are pending.
//
// It ends in one of four ways: the slot has confirmed the rows; it is gone (SlotGone); it stays idle, and peek reads
// its pending events into backlog; or the wait runs out (Late).
func (c *Comparison) catchUp(ctx context.Context) error {
	s := c.State
	// A slot delivers nothing more if it is missing, invalidated or stale, or if its publication is gone.
	c.SlotGone = c.SlotGone || s.Slot == nil || s.Slot.Lost() || s.Stale(c.Slot) || s.Publication == nil
	if c.SlotGone {
		return nil
	}
	patience := c.idlePatience()
	if c.Peek {
		c.promptFlush(ctx)
	}
	began := time.Now()
	lastActive := time.Now()
	for {
		if err := c.Rows.Interrupted(); err != nil {
			return err
		}
		active, err := c.pollSlot(ctx)
		if err != nil || c.Unconfirmed == 0 {
			return err
		}
		if active {
			lastActive = time.Now()
		}
		timedOut := time.Since(began) >= c.Wait
		staysIdle := !active && (timedOut || time.Since(lastActive) > patience)
		switch {
		case c.Peek && staysIdle:
			err := c.peek(ctx)
			if undecodable(err) {
				c.SlotGone = true
				return nil
			}
			if !slot.IsActive(err) {
				return err
			}
			// Another process has taken the slot since the poll, so the wait goes on.
		case timedOut:
			c.Late = true
			return nil
		}
		c.Progress.Report("waiting for the relay", uint64(time.Since(began).Seconds()), c.waitSeconds())
		if err := servers.Pause(ctx, pollEvery); err != nil {
			return err
		}
	}
}

// idlePatience returns how long the slot must stay idle before the comparison reads it, so that a standby can take it
// first. If the publication is not older than the slot, perhaps no relay can read the slot, and each exits at once.
func (c *Comparison) idlePatience() time.Duration {
	if c.NoLeader || !c.State.Publication.OlderThanSlot {
		return 0
	}
	return takeover
}

// promptFlush makes PostgreSQL flush its WAL up to the end of the rows. A slot sends only flushed WAL, and a server
// without commits can leave the records of an open transaction unflushed for 15 s. An empty commit has the WAL writer
// flush them in its next round.
func (c *Comparison) promptFlush(ctx context.Context) {
	const commit = `SET LOCAL synchronous_commit = off; SELECT pg_current_xact_id() WHERE pg_current_wal_flush_lsn() < '%s'`
	_, _ = c.ledger.Conn.Exec(ctx, fmt.Sprintf(commit, c.Rows.End)) // a failure only makes the wait longer
}

// undecodable reports whether an error of peek means that the slot's WAL cannot be decoded.
func undecodable(err error) bool {
	return errors.Is(err, replication.ErrPublicationUnknown) || errors.As(err, new(*outbox.TableError))
}

// pollSlot reports whether a process holds the slot. It sets c.Unconfirmed to the bytes of WAL that the slot has yet to
// confirm before the end of the rows, c.passed to the slot's catalog_xmin, and c.SlotGone if there is no slot.
func (c *Comparison) pollSlot(ctx context.Context) (active bool, err error) {
	var confirmed pglogrepl.LSN
	err = c.ledger.Conn.QueryRow(ctx, `SELECT coalesce(confirmed_flush_lsn, '0/0')::text, active, coalesce(catalog_xmin, '0')
		FROM pg_replication_slots WHERE slot_name = $1`, c.Slot.Slot).Scan(&confirmed, &active, &c.passed)
	c.Unconfirmed = 0
	if c.Passed != nil { // a leader knows how far it has come before it confirms that
		confirmed = max(confirmed, c.Passed())
	}
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		c.SlotGone = true
	case err != nil:
		return false, fmt.Errorf("inspect slot %q: %w", c.Slot.Slot, err)
	case !slot.Reached(confirmed, c.Rows.End):
		c.Unconfirmed = int64(c.Rows.End - confirmed)
	}
	return active, nil
}

// peek reads the events that the slot has yet to deliver into c.backlog, as far as the WAL had come when the rows were
// read. It confirms nothing.
func (c *Comparison) peek(ctx context.Context) error {
	database, err := c.DatabaseFor(ctx)
	if err != nil {
		return err
	}
	cfg := replication.Config{Slot: c.Slot.Slot, Publication: c.Slot.Publication, Copy: c.State.MovedUnread(c.Slot)}
	var read uint64
	visit := func(_ *replication.Session, m replication.Message, ev *outbox.Event) bool {
		if m.Kind == replication.Event {
			c.backlog.Add(proof{Key: stream.KeyOf(ev.ID), Evidence: verdict.Evidence{
				Source: verdict.Backlog, Says: verdict.Pending, Committed: ev.CommitTime.UnixMicro(),
			}})
			read++
			c.Progress.Count("reading the pending events from the slot", read, 0)
		}
		return !slot.Reached(max(m.EndLSN, m.WALEnd), c.Rows.End) // whether to read on
	}
	return replication.Peek(ctx, &database.Config, cfg, c.State.Decoder(c.Slot), visit)
}
