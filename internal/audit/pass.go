package audit

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/ledger"
	"github.com/relay/relay/internal/reconcile"
	"github.com/relay/relay/internal/state"
	"github.com/relay/relay/slot"
)

// The pause after a pass grows with the table, which keeps the audit's share of a processor constant.
const (
	fullPausePerRow        = 60 * time.Microsecond
	incrementalPausePerRow = 15 * time.Microsecond

	catchUp    = 10 * time.Second // for the slot to confirm what a pass has read
	yieldMost  = 30 * time.Second // for which a backlog postpones a pass
	statsDelay = time.Minute      // after which PostgreSQL reports a table's counters at the latest
	mostPasses = 64
)

// progress is how far the audit has come in this term as leader.
type progress struct {
	last   facts   // of the last check
	passes []facts // of the checks before recent passes that left nothing pending, oldest first
	sound  bool    // the result of the last full pass still holds for its rows
	faulty bool    // that pass found missing or unknown events

	rows      uint64 // of the last full pass
	regressed uint64 // as of that pass
	lost      int    // parked events without a row
	postponed time.Time
}

// pauses limit the audit's load on one server. They outlast a term as leader.
type pauses struct {
	server       string
	due, fullDue time.Time
}

// moveTo ends the pauses after a failover. It fails the running pass, and the long pause after that would delay the report of
// what it has lost or rolled back.
func (p *pauses) moveTo(server string) {
	if server != p.server {
		*p = pauses{server: server}
	}
}

// passDue reports whether there is something to compare, and time for it.
func (a *Auditor) passDue(now facts) bool {
	a.moveTo(now.server)
	if a.rows == 0 {
		a.rows = uint64(now.size.Compacted)
	}
	bloated := now.size.Bloated(int64(a.rows))
	if a.sound = a.sound && !bloated; a.Every < 0 && !bloated && !now.unrecorded {
		return false
	}
	if a.sound {
		before := a.passes[len(a.passes)-1]
		repaired := a.faulty && (now.size != before.size || now.stream.LastSeq != before.stream.LastSeq)
		if now.activity == before.activity && !repaired {
			if !a.faulty {
				a.publish(new(new(reconcile.Tally).Summary(now.at.Add(-statsDelay))))
			}
			return false
		}
	}
	status := a.Relay.Status()
	if lag, known := status.Lag(time.Now()); !known || lag > time.Second {
		if a.postponed = cmp.Or(a.postponed, time.Now()); time.Since(a.postponed) < yieldMost {
			return false
		}
	}
	return time.Now().After(a.due) && (a.sound && !a.faulty || time.Now().After(a.fullDue))
}

func (a *Auditor) pass(ctx context.Context, conn *pgx.Conn, nc *nats.Conn, now facts, pace func(string, uint64, uint64)) (err error) {
	o := reconcile.Options{Config: a.Config, Wait: catchUp, Passed: a.Relay.Passed, Background: true, Progress: pace, Gap: a.Relay.Status().UnrecordedGap}
	began := time.Now()
	defer func() {
		rest := max(a.Every, time.Duration(a.rows)*incrementalPausePerRow)
		if err != nil { // the size of the table may not be known
			rest = max(rest, 10*min(time.Since(began), time.Minute))
		}
		a.due, a.postponed = time.Now().Add(rest), time.Time{}
	}()
	var tally reconcile.Tally
	if a.sound = a.sound && !a.faulty; a.sound {
		if tally, err = a.incremental(ctx, conn, nc, o, now); err != nil {
			return err
		}
	}
	full := !a.sound
	if full && time.Now().Before(a.fullDue) {
		return nil
	}
	if full {
		tally, err = a.full(ctx, conn, nc, o, now)
		if a.fullDue = time.Now().Add(time.Duration(a.rows) * fullPausePerRow); err != nil {
			return err
		}
	}
	if tally.Counts[reconcile.Pending] == 0 {
		a.sound, a.passes = true, append(a.passes[len(a.passes)/mostPasses:], now)
	}
	summary := tally.Summary(now.at)
	a.faulty = summary.Missing+summary.Unknown > 0
	a.publish(&summary)
	if now.hasLedger {
		err = a.save(ctx, conn, summary, now)
	}
	a.Log.Debug("audit pass", "full", full, "took", time.Since(began).Round(time.Millisecond))
	return err
}

// save stores the result of a pass, and the horizon from which an automatic repair compares.
func (a *Auditor) save(ctx context.Context, conn *pgx.Conn, summary reconcile.Summary, now facts) (err error) {
	switch {
	case a.faulty:
		err = reconcile.SaveHorizon(ctx, conn, a.Slot.Slot, nil)
	case summary.VerifiedAt != nil:
		err = reconcile.SaveHorizon(ctx, conn, a.Slot.Slot, now.horizon())
	}
	return cmp.Or(err, summary.Save(ctx, conn, a.Slot.Slot))
}

// incremental compares the rows that the last pass may not have seen. It clears sound unless all are stored or pending.
func (a *Auditor) incremental(
	ctx context.Context, conn *pgx.Conn, nc *nats.Conn, o reconcile.Options, now facts,
) (tally reconcile.Tally, err error) {
	before := a.passes[len(a.passes)-1]
	o.Filter = before.horizon().Unverified
	for _, p := range slices.Backward(a.passes) {
		if p.xmax <= before.xmin { // none of these transactions had committed at that check
			o.After = reconcile.Position{Chunk: p.size.NewestChunk, Sequence: p.stream.LastSeq}
			break
		}
	}
	tally, a.sound, err = a.recent(ctx, conn, nc, o, now)
	if err == nil && !a.sound && o.After != (reconcile.Position{}) && now.hasLedger { // an updated row has an older receipt
		o.After = reconcile.Position{}
		tally, a.sound, err = a.recent(ctx, conn, nc, o, now)
	}
	return tally, err
}

func (a *Auditor) recent(
	ctx context.Context, conn *pgx.Conn, nc *nats.Conn, o reconcile.Options, now facts,
) (tally reconcile.Tally, sound bool, err error) {
	before, sound := a.passes[len(a.passes)-1], true
	err = reconcile.Run(ctx, conn, nc, o, func(ctx context.Context, c *reconcile.Comparison) error {
		err := c.Each(ctx, func(v reconcile.Verdict) {
			tally.Add(v)
			known := (v.Kind.Settled() || v.Kind == reconcile.Earlier) && (v.Recorded || !now.hasLedger)
			sound = sound && !v.Parked && (known || v.Kind == reconcile.Pending)
		})
		// Other publishers' messages leave sequences without receipts, which would later make missing rows unknown.
		others := c.Unaccounted(ledger.Range{First: before.stream.LastSeq + 1, Last: now.stream.LastSeq})
		if err != nil || !sound || !now.hasLedger || others.Empty() || tally.Counts[reconcile.Pending] > 0 {
			return err
		}
		return state.Write(ctx, conn, func(pgx.Tx) error {
			return ledger.Ledger{Conn: conn, Slot: a.Slot.Slot}.Append(ctx, ledger.Chunk{Stream: now.history.Stream, Range: others})
		})
	})
	return tally, sound, err
}

func (a *Auditor) full(ctx context.Context, conn *pgx.Conn, nc *nats.Conn, o reconcile.Options, now facts) (tally reconcile.Tally, err error) {
	if now.regressed != a.regressed {
		o.Depth = reconcile.Receipted
	}
	err = reconcile.Run(ctx, conn, nc, o, func(ctx context.Context, c *reconcile.Comparison) (err error) {
		if c.NoLedger != nil && c.Unreadable != nil {
			return finding.List{finding.Of("audit", c.Unreadable)}.Err()
		}
		if err := c.LogRollbacks(ctx, a.Log); err != nil {
			return err
		}
		if tally, err = c.Record(ctx); err != nil {
			return err
		}
		if a.rows, a.regressed = c.Rows(), now.regressed; tally.Counts[reconcile.Missing] > 0 && now.hasLedger {
			return a.recordGap(ctx, conn, c)
		}
		return nil
	})
	if err != nil {
		return tally, err
	}
	if len(tally.Lost) > a.lost {
		a.Log.Error("parked events are lost: their rows were deleted", "code", finding.EventsParked,
			"events", len(tally.Lost), "event_id", tally.Lost[len(tally.Lost)-1], "fix", "relay repair  # forgets them")
	}
	if a.lost = len(tally.Lost); len(tally.Resolved) > 0 {
		if err := slot.Unpark(ctx, conn, a.Slot, tally.Resolved); err != nil {
			a.Log.Debug("stored events stay on the parked list", "reason", err)
		}
	}
	return tally, nil
}

// recordGap ends the slot rule for those who cannot read the ledger: a role without the grant, and an earlier release.
func (a *Auditor) recordGap(ctx context.Context, conn *pgx.Conn, c *reconcile.Comparison) error {
	latest, err := reconcile.LoadSummary(ctx, conn, a.Slot.Slot)
	if err != nil || latest != nil && latest.ComparedAt.After(c.Now) || c.SlotGone || c.State.Gap(a.Slot) != "" {
		return err
	}
	return c.State.Record(ctx, conn, a.Slot, "the audit has found events that the slot never delivered")
}
