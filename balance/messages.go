package balance

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// reportMessages adds the stream's anomalies to the report: messages that are duplicates, out of order, without a row,
// or rolled back. It counts them, and reads the newest of each kind as examples. conn is outside the snapshot.
func (c *comparison) reportMessages(ctx context.Context, conn *pgx.Conn) error {
	const anomalies = reconcile.RolledBack + 1
	kinds := [anomalies]Kind{
		reconcile.Duplicate:  Doubled,
		reconcile.OutOfOrder: OutOfOrder,
		reconcile.WithoutRow: WithoutRow,
		reconcile.RolledBack: WithoutRow,
	}
	reasons := [anomalies]string{
		reconcile.Duplicate:  "again at sequence %d",
		reconcile.OutOfOrder: "at sequence %d, behind a later event",
		reconcile.WithoutRow: "its row was deleted; sequence %d",
		reconcile.RolledBack: "a failover or a restore rolled back its transaction; sequence %d",
	}
	var newest [anomalies][]uint64 // the highest sequences of each anomaly, ascending
	err := c.Anomalies(ctx, func(a reconcile.Anomaly, sequence uint64) {
		c.report.count(kinds[a])
		if a == reconcile.RolledBack {
			c.report.RolledBack++
		}
		at, _ := slices.BinarySearch(newest[a], sequence)
		newest[a] = slices.Insert(newest[a], at, sequence)
		if len(newest[a]) > mostExamples {
			newest[a] = newest[a][1:]
		}
	})
	if err != nil {
		return err
	}
	// Backward, so that rolled-back events come first among the examples of WithoutRow, whose number is limited.
	for a, sequences := range slices.Backward(newest[:]) {
		messages, err := c.messagesAt(ctx, sequences)
		if err != nil {
			return err
		}
		if reconcile.Anomaly(a) == reconcile.WithoutRow {
			messages, err = c.stillWithoutRow(ctx, conn, messages)
			if err != nil {
				return err
			}
		}
		for _, m := range messages {
			reason := fmt.Sprintf(reasons[a], m.Sequence)
			c.report.example(kinds[a], Example{ID: m.EventID, Subject: m.Subject, Reason: reason})
		}
	}
	return nil
}

// messagesAt returns the messages that the stream still has at some sequences, without their payloads.
func (c *comparison) messagesAt(ctx context.Context, sequences []uint64) (all []stream.Message, err error) {
	for _, sequence := range sequences {
		m, err := c.Reader().At(ctx, sequence)
		if errors.Is(err, stream.ErrNoMessage) {
			continue
		}
		if err != nil {
			return nil, err
		}
		m.Payload = nil
		all = append(all, m)
	}
	return all, nil
}

// stillWithoutRow returns those of the messages that have no row in a new snapshot either, and takes the others off the
// report's count. A transaction that was committing can be in the stream, and not in the comparison's snapshot.
func (c *comparison) stillWithoutRow(
	ctx context.Context, conn *pgx.Conn, messages []stream.Message,
) ([]stream.Message, error) {
	ids := make([]string, len(messages))
	for i, m := range messages {
		ids[i] = m.EventID
	}
	for i := 0; i < len(c.Rows.Tables) && len(messages) > 0; i++ {
		id := c.Slot.Column(outbox.ColumnID) + "::text"
		found := []string{}
		query := "SELECT array_agg(DISTINCT " + id + ") FROM " + c.Rows.Tables[i].From.SQL() +
			" WHERE " + id + " = ANY ($1)"
		err := c.Rows.QueryLatest(ctx, conn, func(ctx context.Context, conn *pgx.Conn) error {
			return conn.QueryRow(ctx, query, ids).Scan(&found)
		})
		if err != nil {
			return nil, fmt.Errorf("look for the rows of %d messages: %w", len(ids), err)
		}
		messages = slices.DeleteFunc(messages, func(m stream.Message) bool { return slices.Contains(found, m.EventID) })
	}
	c.report.Counts[WithoutRow] -= uint64(len(ids) - len(messages))
	return messages, nil
}
