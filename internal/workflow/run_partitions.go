package workflow

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/postgres/partition"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/slot"
)

// partitionKeeper adds the partitions of the coming days while this relay leads, with --retention and without. Where a
// partition is missing, the application's transactions fail. So the keeper has its own goroutine, and never waits for
// a pass of retention. It is safe for concurrent use.
type partitionKeeper struct {
	Pipeline
	every  time.Duration // between two checks
	status func() pump.Status
	began  chan struct{} // the relay has begun to lead; with room for one

	tables atomic.Pointer[[]outbox.Table] // the partitioned ones, as of the pump's last inspection
	served atomic.Pointer[slot.Relations] // the slot's record at that inspection, which has their former names
	until  atomic.Int64                   // Unix seconds at which the last partition ends, 0: unknown, or not partitioned
}

// partitionRetry is the shortest pause after a check that has failed.
const partitionRetry = 10 * time.Second

// register adds the metric.
func (k *partitionKeeper) register(registry *prometheus.Registry) {
	registry.MustRegister(timeGauge("relay_outbox_partitions_ahead_seconds",
		"How long the outbox has partitions from now on; NaN if it is not partitioned by created_at.",
		&k.until, func(at time.Time) float64 { return time.Until(at).Seconds() }))
}

// inspected notes which of the served tables are partitioned. Without any, the keeper never connects.
func (k *partitionKeeper) inspected(catalog slot.State) {
	var tables []outbox.Table
	for cfg, state := range catalog.Each(k.Slot) {
		if state.Table != nil && state.Table.Kind == "p" {
			tables = append(tables, cfg.Table)
		}
	}
	if len(tables) > 0 {
		k.served.Store(new(catalog.Publication.Mark().Serves[k.Slot.Slot]))
	}
	k.tables.Store(&tables)
}

// inspect reads the partitions of a table.
func (k *partitionKeeper) inspect(ctx context.Context, conn *pgx.Conn, table outbox.Table) (*partition.Table, error) {
	return partition.InspectServed(ctx, conn, table, "", human.ValueOr(k.served.Load(), nil))
}

func (k *partitionKeeper) partitioned() []outbox.Table {
	if tables := k.tables.Load(); tables != nil {
		return *tables
	}
	return nil
}

// leading asks for a check at once, since nobody may have added partitions for weeks. It does not block.
func (k *partitionKeeper) leading() {
	select {
	case k.began <- struct{}{}:
	default:
	}
}

// start begins a goroutine that adds missing partitions while the relay leads, once in k.every, until stop is called.
// After a failure it tries again by the time at which inserts may fail, but waits at least partitionRetry.
func (k *partitionKeeper) start(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var owner sync.WaitGroup
	owner.Go(func() {
		for pause := k.every; k.awaitTurn(ctx, pause); {
			pause = k.every
			if retry := k.keepAhead(ctx); !retry.IsZero() {
				pause = min(pause, max(partitionRetry, time.Until(retry)))
			}
		}
	})
	return func() {
		cancel()
		owner.Wait()
	}
}

// awaitTurn waits until the relay begins to lead, or still leads after a pause. It reports false once ctx has ended.
func (k *partitionKeeper) awaitTurn(ctx context.Context, pause time.Duration) bool {
	for {
		select {
		case <-ctx.Done():
			return false
		case <-k.began:
			return true
		case <-time.After(pause):
			if s := k.status(); s.Leading() {
				return true
			}
		}
	}
}

// keepAhead adds the missing partitions of all tables, logs what is wrong with them, and sets the gauge k.until to
// their earliest end. After a failure it returns the time from which inserts may fail, and otherwise zero.
func (k *partitionKeeper) keepAhead(ctx context.Context) (retry time.Time) {
	tables := k.partitioned()
	if len(tables) == 0 {
		return time.Time{}
	}
	ctx, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
	defer cancel()
	now := time.Now()
	var firstEnd time.Time // when the first table has no partition any more
	err := k.WithPostgres(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		for _, table := range tables {
			t, failed := k.keepTable(ctx, conn, table, now)
			if ctx.Err() != nil {
				return ctx.Err()
			}
			k.warnAhead(table, t, failed, now)
			end := now // unless the partitions are known
			if t != nil {
				end = t.End(now)
				firstEnd = earlier(firstEnd, end)
			}
			if failed != nil {
				retry = earlier(retry, end)
			}
		}
		return nil
	})
	if !firstEnd.IsZero() {
		k.until.Store(firstEnd.Unix())
	}
	if err != nil {
		k.Log.Debug("the partitions could not be checked", "reason", human.OneLine(err.Error()))
		return now
	}
	return retry
}

// hasOlder reports whether a table has a partition that ends before a time. It reports false if it cannot find out.
func (k *partitionKeeper) hasOlder(ctx context.Context, than time.Time) (has bool) {
	tables := k.partitioned()
	if len(tables) == 0 {
		return false
	}
	_ = k.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error { // the answer only chooses among warnings
		has = slices.ContainsFunc(tables, func(table outbox.Table) bool {
			t, err := k.inspect(ctx, conn, table)
			return err == nil && t.HasOlder(than)
		})
		return nil
	})
	return has
}

// earlier returns the earlier time, or b if a is zero.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || b.Before(a) {
		return b
	}
	return a
}

// keepTable adds the partitions of one table. It returns the table as it is then, also with an error; nil if that is
// not known, or if it is not partitioned by created_at.
func (k *partitionKeeper) keepTable(ctx context.Context, conn *pgx.Conn, table outbox.Table, now time.Time) (*partition.Table, error) {
	t, err := k.inspect(ctx, conn, table)
	if errors.Is(err, partition.ErrNotByTime) {
		return nil, nil //nolint:nilnil // there is nothing to keep
	}
	if err != nil {
		return nil, err
	}
	added, failed := t.Add(ctx, conn, now, "")
	if len(added) > 0 {
		k.Log.Info("partitions are made", "partitions", added)
	}
	t, err = k.inspect(ctx, conn, table)
	return t, cmp.Or(failed, err)
}

// warnAhead logs that a table's partitions have ended, end soon, or could not be made, and is silent otherwise. t is
// the table after the attempt to add them, nil if it is unknown or not partitioned by created_at. failed is the error
// of that attempt.
func (k *partitionKeeper) warnAhead(table outbox.Table, t *partition.Table, failed error, now time.Time) {
	inspected := t != nil
	var until time.Time
	if inspected {
		until = t.End(now)
	}
	reason, fix := whyNotAdded(t, failed)
	attrs := []any{"code", finding.PartitionsEnd, "table", table.String(), "until", until, "reason", reason, "fix", fix}
	switch {
	case inspected && t.RefusesInserts(now):
		k.Log.Error("the partitions have ended: inserts fail", attrs...)
	case inspected && until.Sub(now) < partition.Notice:
		k.Log.Error("the partitions end soon: rows of a later day will be refused", attrs...)
	case inspected && partition.Denied(failed) && t.JobAddsPartitions():
		// The role may not add partitions, but a job that repeats relay outbox create does.
	case failed != nil:
		k.Log.Warn("partitions could not be made, trying again later", attrs...)
	}
}

// whyNotAdded returns the reason and the fix for partitions that are missing after an attempt to add them. failed is
// the error of that attempt, and t may be nil.
func whyNotAdded(t *partition.Table, failed error) (reason, fix string) {
	// Unless the attempt has failed, or another tool adds the partitions, only this reason is left.
	reason = "the next partition's name, or a part of its day, is taken"
	fix = partition.AddYourself
	if failed != nil {
		explained := withGrants(servers.Explain("cannot maintain the partitions", failed), t)
		reason = human.OneLine(explained.Error())
		fix = explained.Fix
	}
	if t != nil && t.Foreign() != "" {
		reason = "relay adds none to this table: " + foreignReason(t)
	}
	return reason, fix
}
