package inbox

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/outbox"
)

const (
	beforeStartReason = "it was committed before the service's start, and a repair has sent it to a new stream"
	beforeStartInsert = `INSERT INTO inbox_discarded (consumer, event_id, reason) SELECT $1, unnest($2::text[]), $3
		ON CONFLICT DO NOTHING`
)

// precedesStart reports whether an event is history that the service has asked not to get. Only a repaired event can
// have been committed before the start and stored long after it. Any other was on its way at the start, and is handled.
func (s *service) precedesStart(d *delivery) bool {
	if s.served == nil || s.served.historyEnd.IsZero() || d.CommittedAt.IsZero() {
		return false
	}
	return d.Header.Get(outbox.HeaderRepaired) != "" && d.CommittedAt.Before(s.served.historyEnd)
}

// discardHistory returns the events of fresh that are to be handled, and overwrites that slice. fresh has the events
// that tx has claimed. Those that were committed before the service's start, and sent by a repair, are not wanted: it
// marks them as discarded, and records them in inbox_discarded. It also raises their aggregates' last numbers in last.
func (w *workers) discardHistory(
	ctx context.Context, tx pgx.Tx, fresh []*delivery, last map[string]int64,
) ([]*delivery, error) {
	wanted := fresh[:0] // filters in place
	var ids []string
	for _, d := range fresh {
		d.discarded = w.precedesStart(d)
		if !d.discarded {
			wanted = append(wanted, d)
			continue
		}
		ids = append(ids, d.ID)
		if d.numbered() { // so that the aggregate's next event is no gap
			last[d.AggregateID] = max(last[d.AggregateID], d.Sequence)
		}
	}
	if len(ids) == 0 {
		return wanted, nil
	}
	_, err := tx.Exec(ctx, beforeStartInsert, w.Name, ids, beforeStartReason)
	return wanted, err
}
