package workflow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/postgres/partition"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// addPartitions is the step of CreateTable that adds the partitions of the coming days. byDay says that the user expects some, and
// comment is for those that extend earlier ones.
func (p Pipeline) addPartitions(ctx context.Context, conn *pgx.Conn, table outbox.Table, byDay bool, comment string) (added []string, err error) {
	t, err := partition.Inspect(ctx, conn, table, "")
	doing := fmt.Sprintf("cannot make the partitions of table %s on %s", table, p.Where())
	switch plain := errors.Is(err, partition.ErrNotByTime); {
	case plain && byDay:
		return nil, &finding.Error{
			Err: fmt.Errorf("table %s exists on %s and is not partitioned by created_at", table, p.Where()),
			Fix: "convert it as docs/retention.md describes, choose another name with --table, or leave --partition-by out",
		}
	case plain:
		return nil, nil
	case err != nil:
		return nil, servers.Explain(doing, err)
	case byDay && t.Foreign() != "":
		p.Log.Warn("relay will add no partition to this table", "code", finding.PartitionsEnd, "table", table.String(),
			"reason", foreignReason(t), "fix", partition.AddYourself)
	case len(t.Partitions) == 0:
		comment = ""
	}
	if added, err = t.Add(ctx, conn, time.Now(), comment); err != nil {
		return added, withGrants(servers.Explain(doing, err), t)
	}
	return added, nil
}

func foreignReason(t *partition.Table) string {
	return "its newest partition, " + t.Foreign() + ", is not one of relay's"
}

// withGrants gives an error the fix for a missing privilege on partitions, if that is its cause; t may be nil. The statements are on
// one line, so that they can also be pasted from a log in text format, which escapes line feeds.
func withGrants(err *finding.Error, t *partition.Table) *finding.Error {
	if t != nil && partition.Denied(err) {
		err.Fix = cmp.Or(strings.Join(t.Grants(), " "), err.Fix)
	}
	return err
}

// partitionsFound is what keepAhead tells the rest of a pass.
type partitionsFound struct {
	due   bool      // one is old enough to be dropped, or about to be
	retry time.Time // adding one has failed, and inserts fail from then on; zero if not
}

// keepAhead makes partitions for the days to come, with --retention and without: where a partition is missing, the
// application's transactions fail.
func (w *retentionWorker) keepAhead(ctx context.Context) (found partitionsFound) {
	ctx, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
	defer cancel()
	now, first := time.Now(), time.Time{} // when the first table has no partition any more
	err := w.WithPostgres(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		state, err := slot.Inspect(ctx, conn, w.Slot)
		if err != nil {
			return err
		}
		for cfg := range state.Each(w.Slot) {
			t, failed := w.keepTable(ctx, conn, cfg.Table, now)
			if ctx.Err() == nil {
				w.warnAhead(cfg.Table, t, failed, now)
			}
			if t == nil {
				continue
			}
			first = earlier(first, t.End(now))
			if failed != nil {
				found.retry = earlier(found.retry, t.End(now))
			}
			found.due = found.due || t.HasOlder(state.At.Add(time.Minute-w.age))
		}
		return nil
	})
	if !first.IsZero() {
		w.until.Store(first.Unix())
	}
	if err != nil && ctx.Err() == nil {
		w.Log.Debug("the partitions could not be checked", "reason", human.OneLine(err.Error()))
	}
	return found
}

// earlier returns the earlier time, or b if a is zero.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || b.Before(a) {
		return b
	}
	return a
}

// keepTable adds the partitions of one table. It returns the table as it is then, also with an error; nil if that is not known, or if
// it is not partitioned by created_at.
func (w *retentionWorker) keepTable(ctx context.Context, conn *pgx.Conn, table outbox.Table, now time.Time) (*partition.Table, error) {
	t, err := partition.Inspect(ctx, conn, table, "")
	if errors.Is(err, partition.ErrNotByTime) {
		return nil, nil //nolint:nilnil // there is nothing to keep
	}
	if err != nil {
		return nil, err
	}
	added, failed := t.Add(ctx, conn, now, "")
	if len(added) > 0 {
		w.Log.Info("partitions are made", "partitions", added)
	}
	t, err = partition.Inspect(ctx, conn, table, "")
	return t, cmp.Or(failed, err)
}

// warnAhead logs that partitions could not be made, or that the last one ends soon. t and failed are the results of keepTable.
func (w *retentionWorker) warnAhead(table outbox.Table, t *partition.Table, failed error, now time.Time) {
	reason, fix, until := "the next partition's name, or a part of its day, is taken", partition.AddYourself, time.Time{}
	if failed != nil {
		explained := withGrants(servers.Explain("cannot maintain the partitions", failed), t)
		reason, fix = human.OneLine(explained.Error()), explained.Fix
	}
	soon, leftToJob := false, false
	if t != nil {
		until = t.End(now)
		soon, leftToJob = until.Sub(now) < partition.Notice, partition.Denied(failed) && t.AddedByJob()
		if t.Foreign() != "" {
			reason = "relay adds none to this table: " + foreignReason(t)
		}
	}
	attrs := []any{"code", finding.PartitionsEnd, "table", table.String(), "until", until, "reason", reason, "fix", fix}
	switch {
	case t != nil && t.RefusesInserts(now):
		w.Log.Error("the partitions have ended: inserts fail", attrs...)
	case soon:
		w.Log.Error("the partitions end soon: rows of a later day will be refused", attrs...)
	case failed != nil && !leftToJob:
		w.Log.Warn("partitions could not be made, trying again later", attrs...)
	}
}
