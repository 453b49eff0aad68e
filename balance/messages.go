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
	var newest [reconcile.RolledBack + 1][]uint64 // the highest sequences of each anomaly, ascending
	err := c.Anomalies(ctx, func(a reconcile.Anomaly, sequence uint64) {
		kind, _ := describeAnomaly(a)
		c.report.count(kind)
		if a == reconcile.RolledBack {
			c.report.RolledBack++
		}
		newest[a] = keepHighest(newest[a], sequence)
	})
	if err != nil {
		return err
	}
	// Backward, so that rolled-back events come first among the examples of WithoutRow, whose number is limited.
	for a, sequences := range slices.Backward(newest[:]) {
		if err := c.reportAnomalyExamples(ctx, conn, reconcile.Anomaly(a), sequences); err != nil {
			return err
		}
	}
	return nil
}

// describeAnomaly returns the kind under which the report lists an anomaly, and the format of its reason, which takes
// the message's sequence.
func describeAnomaly(a reconcile.Anomaly) (kind Kind, reason string) {
	switch a {
	case reconcile.Duplicate:
		return Doubled, "again at sequence %d"
	case reconcile.OutOfOrder:
		return OutOfOrder, "at sequence %d, behind a later event"
	case reconcile.WithoutRow:
		return WithoutRow, "its row was deleted; sequence %d"
	default: // reconcile.RolledBack
		return WithoutRow, "a failover or a restore rolled back its transaction; sequence %d"
	}
}

// keepHighest inserts a sequence into an ascending list, and drops the lowest if there are more than mostExamples.
func keepHighest(sequences []uint64, sequence uint64) []uint64 {
	at, _ := slices.BinarySearch(sequences, sequence)
	sequences = slices.Insert(sequences, at, sequence)
	if len(sequences) > mostExamples {
		return sequences[1:]
	}
	return sequences
}

// reportAnomalyExamples adds the messages that the stream still has at the sequences to the report, as examples of an
// anomaly. conn is outside the snapshot.
func (c *comparison) reportAnomalyExamples(
	ctx context.Context, conn *pgx.Conn, a reconcile.Anomaly, sequences []uint64,
) error {
	messages, err := c.messagesAt(ctx, sequences)
	if err != nil {
		return err
	}
	if a == reconcile.WithoutRow {
		messages, err = c.stillWithoutRow(ctx, conn, messages)
		if err != nil {
			return err
		}
	}
	kind, reason := describeAnomaly(a)
	for _, m := range messages {
		c.report.example(kind, Example{ID: m.EventID, Subject: m.Subject, Reason: fmt.Sprintf(reason, m.Sequence)})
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
