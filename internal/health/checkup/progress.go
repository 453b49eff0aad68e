package checkup

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// Without the leader's own figures, status checks after each of these pauses whether the slot has moved.
const (
	firstPause  = 500 * time.Millisecond
	secondPause = 2500 * time.Millisecond
)

// askProgress watches a slot with unconfirmed WAL for three seconds. If neither its confirmed LSN nor the stream's last
// sequence has moved, it returns how long it has watched. It returns 0 if one has moved, or if it cannot tell. A
// healthy relay confirms within a second, also WAL without events.
func (a *answers) askProgress(ctx context.Context, conn *pgx.Conn) time.Duration {
	s := a.state.Slot
	if a.stream == nil || s.ConfirmedFlushLSN == nil {
		return 0
	}
	// The server compares, because PostgreSQL 19 prints an LSN with leading zeros.
	sql := fmt.Sprintf(`SELECT confirmed_flush_lsn = '%s' FROM pg_replication_slots WHERE slot_name = '%s' AND active`,
		s.ConfirmedFlushLSN, s.Name)
	began := time.Now()
	for _, pause := range [...]time.Duration{firstPause, secondPause} {
		select {
		case <-ctx.Done():
			return 0
		case <-time.After(pause):
		}
		if same, err := askOne(ctx, conn, sql); err != nil || same != "t" {
			return 0
		}
	}
	if later, err := stream.Inspect(ctx, a.nc, a.NATS.JSDomain, a.Stream); err != nil || later.LastSeq != a.stream.LastSeq {
		return 0 // the stream can grow while the slot stands still: a transaction is confirmed only at its end
	}
	return time.Since(began)
}

// waitForLag polls the slot until it has confirmed the WAL that was flushed in the state start. It reports true if that
// has not happened after limit: then relay is at least that far behind. This needs no timestamps of rows, which can be
// wrong.
func waitForLag(ctx context.Context, conn *pgx.Conn, start *slot.State, limit time.Duration) (overdue bool, err error) {
	const every = 200 * time.Millisecond
	sql := fmt.Sprintf(`SELECT confirmed_flush_lsn >= '%s' FROM pg_replication_slots WHERE slot_name = '%s'`,
		start.FlushLSN, start.Slot.Name)
	for deadline := time.Now().Add(limit); ; {
		reached, err := askOne(ctx, conn, sql)
		switch {
		case err != nil:
			return false, servers.Explain("cannot ask PostgreSQL", err)
		case reached == "t":
			return false, nil
		case time.Now().After(deadline):
			return true, nil
		}
		select {
		case <-ctx.Done():
			return false, context.Cause(ctx)
		case <-time.After(min(every, max(time.Until(deadline), time.Millisecond))):
		}
	}
}
