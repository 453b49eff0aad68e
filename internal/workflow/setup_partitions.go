package workflow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/postgres/partition"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
)

// addPartitions is the step of CreateTable that adds the partitions of the coming days, and returns their names. It
// leaves a table alone that is not partitioned by created_at, which is an error if the user has requested partitions.
// jobMark is the comment that marks new partitions as those of a repeated job.
func (p Pipeline) addPartitions(ctx context.Context, conn *pgx.Conn, table outbox.Table, requested bool, jobMark string) ([]string, error) {
	t, err := partition.Inspect(ctx, conn, table, "")
	doing := fmt.Sprintf("cannot make the partitions of table %s on %s", table, p.Where())
	if errors.Is(err, partition.ErrNotByTime) {
		if requested {
			return nil, p.notPartitionedError(table)
		}
		return nil, nil
	}
	if err != nil {
		return nil, servers.Explain(doing, err)
	}
	if requested && t.Foreign() != "" { // another tool adds the partitions, and Add does nothing
		p.Log.Warn("relay will add no partition to this table", "code", finding.PartitionsEnd, "table", table.String(),
			"reason", foreignReason(t), "fix", partition.AddYourself+"; if the table was renamed, give that partition the new name, too")
	}
	if len(t.Partitions) == 0 { // the first partitions do not show that a job repeats the command
		jobMark = ""
	}
	added, err := t.Add(ctx, conn, time.Now(), jobMark)
	if err != nil {
		return added, withGrants(servers.Explain(doing, err), t)
	}
	return added, nil
}

// notPartitionedError refuses --partition-by for a table that exists without such partitions.
func (p Pipeline) notPartitionedError(table outbox.Table) error {
	return &finding.Error{
		Err: fmt.Errorf("table %s exists on %s and is not partitioned by created_at", table, p.Where()),
		Fix: "convert it as docs/retention.md describes, choose another name with --table, or leave --partition-by out",
	}
}

func foreignReason(t *partition.Table) string {
	return "its newest partition, " + t.Foreign() + ", is not one of relay's"
}

// withGrants gives an error the fix for a missing privilege on partitions, if that is its cause; t may be nil. The
// statements are on one line, so that they can also be pasted from a log in text format, which escapes line feeds.
func withGrants(err *finding.Error, t *partition.Table) *finding.Error {
	if t != nil && partition.Denied(err) {
		err.Fix = cmp.Or(t.GrantsOnOneLine(), err.Fix)
	}
	return err
}
