package balance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/quote"
	"github.com/relay/relay/internal/reconcile"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// serial is the sequence that issues the ids of the outbox.
type serial struct {
	name string // for SQL; empty if the id column has no ascending sequence of its own
	// last is the last id that it has issued. It is 0 if the role may not read that, or if sessions cache ids.
	last int64
}

// readSerial looks at the only table: several tables need UUIDs.
func (c *comparison) readSerial(ctx context.Context, conn *pgx.Conn) (s serial, err error) {
	if len(c.Tables) != 1 {
		return s, nil
	}
	t := c.Tables[0]
	column := t.Catalog.Column(t.Layout.Column(outbox.ColumnID))
	if column == nil || !slices.Contains([]string{"smallint", "integer", "bigint"}, cmp.Or(column.Base, column.Type)) {
		return s, nil
	}
	err = conn.QueryRow(ctx, `SELECT name, coalesce(CASE WHEN seqcache = 1 AND has_sequence_privilege(seqrelid, 'SELECT, USAGE')
			THEN pg_sequence_last_value(seqrelid) END, 0)
		FROM pg_get_serial_sequence($1, $2) AS name JOIN pg_sequence ON seqrelid = name::regclass WHERE seqincrement > 0`,
		pgx.QueryExecModeExec, t.Table.SQL(), column.Name).Scan(&s.name, &s.last)
	if errors.Is(err, pgx.ErrNoRows) {
		err = nil
	}
	return s, err
}

// reissue tells whether the ids of rolled-back events can be issued again. JetStream would drop such an event as a duplicate.
type reissue struct {
	possible   bool
	advanceSQL string // prevents it; empty if relay knows no way
}

// judgeReissue compares the highest rolled-back id with the sequence. highest is 0 if it is not known.
func judgeReissue(s serial, highest int64) reissue {
	switch {
	case s.name == "" || highest == 0:
		return reissue{possible: true}
	case s.last >= highest: // PostgreSQL logs a sequence ahead of its use, so a promotion skips up to 32 ids
		return reissue{}
	}
	return reissue{true, fmt.Sprintf("SELECT setval(%[1]s, greatest(nextval(%[1]s), %[2]d));", quote.SQL(s.name), highest)}
}

// reissue needs a comparison without a slot, in which the rolled-back events are the slot's last messages.
func (c *comparison) reissue(ctx context.Context, conn *pgx.Conn, d reconcile.Divergence) (reissue, error) {
	if !d.Reusable || !c.SlotGone {
		return reissue{possible: d.Reusable}, nil
	}
	s, err := c.readSerial(ctx, conn)
	if err != nil || s.name == "" {
		return reissue{possible: true}, err
	}
	highest, err := c.highestID(ctx, d.Events)
	return judgeReissue(s, highest), err
}

// mostSearched bounds the messages that highestID requests one by one.
const mostSearched = 100_000

// highestID returns the highest id among the last events that the slot has delivered, 0 if one of them cannot be read.
func (c *comparison) highestID(ctx context.Context, events uint64) (highest int64, err error) {
	reader, end := c.Reader(), c.Observed.LastSeq
	for sequence := end; events > 0; sequence-- {
		if sequence == 0 || end-sequence >= mostSearched {
			return 0, nil
		}
		m, err := reader.At(ctx, sequence)
		switch {
		case errors.Is(err, stream.ErrNoMessage), errors.Is(err, stream.ErrNoPermission):
			return 0, nil
		case err != nil:
			return 0, err
		case !m.Of(c.Slot.Slot):
			continue
		}
		id, _ := strconv.ParseInt(m.EventID, 10, 64) // no sequence issues any other id
		if highest = max(highest, id); !m.Repaired {
			events--
		}
	}
	return highest, nil
}
