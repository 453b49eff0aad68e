package reconcile

import (
	"context"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/ledger"
	"github.com/relay/relay/stream"
)

// rollbacks finds the messages whose transactions a failover or a restore has undone.
type rollbacks struct {
	resets []reset
	// fork is where the present timeline branched off, and the first message from there on that the database knows of.
	fork reset
}

// reset is a point at which the WAL was cut back: earlier messages with this commit LSN or a later one are rolled back.
type reset struct {
	lsn      pglogrepl.LSN
	sequence uint64
}

// follow notes the next message of the slot, and reports whether it is out of order. After a restore the positions go
// back, too, but the commit times do not.
func (c *Comparison) follow(m stream.Message) (outOfOrder bool) {
	const restart = 100 * time.Millisecond // no server is restored in less; concurrent commits differ by less
	const mostResets = 1000
	if last := &c.Newest; m.Origin == last.Origin && m.Position.Compare(last.Position) < 0 {
		if m.CommittedAt.Before(last.CommittedAt.Add(restart)) {
			return true
		}
		c.resets = append(c.resets[len(c.resets)/mostResets:], reset{m.Position.CommitLSN, m.Sequence})
	}
	c.Newest = m
	return false
}

// findFork reads the timeline history. That needs REPLICATION; without it rollbacks show only where positions go back.
func (c *Comparison) findFork(ctx context.Context) {
	timeline, _ := strconv.ParseInt(c.State.Timeline, 16, 32) // 0 if it is not known
	if timeline < 2 || !c.State.CanReplicate {
		return
	}
	config := c.ledger.Conn.Config()
	config.RuntimeParams["replication"] = "database"
	conn, err := pgconn.ConnectConfig(ctx, &config.Config)
	if err != nil {
		return
	}
	defer conn.Close(ctx) //nolint:errcheck // the answer is in
	history, _ := pglogrepl.TimelineHistory(ctx, conn, int32(timeline))
	for line := range strings.Lines(string(history.Content)) { // parent timeline, switch point, reason
		if fields := strings.Fields(line); len(fields) > 1 {
			if lsn, err := pglogrepl.ParseLSN(fields[1]); err == nil {
				c.fork = reset{lsn, c.before.LastSeq + 1}
			}
		}
	}
}

// rolledBack reports whether the transaction of a message was undone. Its receipt would have been undone with it.
func (c *Comparison) rolledBack(g group, message *proof) bool {
	undoes := func(r reset) bool { return r.lsn != 0 && message.lsn >= r.lsn && message.Sequence < r.sequence }
	if g.has(ledger.Receipt) {
		return false
	}
	// Retention also leaves messages without row and receipt, but only from the start of the stream.
	unpruned := message.Sequence > c.firstWithRow && c.firstWithRow > 0 ||
		c.header.UnrecordedThrough == 0 && len(c.baselines) > 0 && !c.accounted.Has(message.Sequence)
	return undoes(c.fork) && unpruned || slices.ContainsFunc(c.resets, undoes)
}

// LogRollbacks names the events that were rolled back, among the messages that were read.
func (c *Comparison) LogRollbacks(ctx context.Context, log *slog.Logger) error {
	const mostNamed = 100
	if c.fork.lsn == 0 && len(c.resets) == 0 {
		return nil
	}
	var ids []string
	events := 0
	err := c.Anomalies(ctx, func(a Anomaly, sequence uint64) {
		if a != RolledBack || c.accounted.Has(sequence) { // else an earlier comparison has named it
			return
		}
		if events++; events <= mostNamed {
			if m, err := c.Reader().At(ctx, sequence); err == nil {
				ids = append(ids, m.EventID)
			}
		}
	})
	if events > 0 {
		log.Warn("the stream has events whose transactions a failover or a restore has rolled back", "code", finding.EventsRolledBack,
			"events", events, "event_ids", ids, "fix", "relay verify --json")
	}
	return err
}
