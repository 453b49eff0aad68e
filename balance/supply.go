package balance

import (
	"cmp"
	"context"
	"time"

	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/outbox"
)

// mostBatchBytes bounds the events that a supply holds. The last one of a batch may exceed it.
const mostBatchBytes = 4 << 20

// supply reads the events that a repair has chosen from the comparison's snapshot, in the order of sending.
//
// It reads each batch whole. Sending can pause for minutes, and a load balancer closes a connection whose client stops
// reading.
type supply struct {
	from   *comparison
	sorted *extsort.Cursor[event]
	total  uint64
	batch  []supplied // that next has yet to hand out

	last        event // that next has handed out
	read        uint64
	unknown     uint64 // of those, the events that the stream may have had
	interrupted error  // why the supply has ended early
}

// supplied is a chosen event with its content.
type supplied struct {
	event
	content outbox.Event
}

func newSupply(c *comparison, chosen *outgoing) *supply {
	return &supply{from: c, sorted: chosen.events.Sorted(), total: uint64(chosen.events.Len())}
}

// next puts the next event to send into ev, and returns false at the end. If the snapshot has given way to a migration,
// the supply ends without an error, so that the events in flight are still stored. s.interrupted then has the reason.
func (s *supply) next(ctx context.Context, ev *outbox.Event) (more bool, err error) {
	if len(s.batch) == 0 {
		s.batch, err = s.readBatch(ctx)
	}
	if err != nil && s.from.Rows.Interrupted() != nil {
		s.interrupted = s.from.Rows.Interrupted()
		return false, nil
	}
	if err != nil || len(s.batch) == 0 {
		return false, err
	}
	s.last = s.batch[0].event
	*ev = s.batch[0].content
	s.batch = s.batch[1:]

	// A row without a commit time goes by its created_at, or else by the time of the comparison. An application can
	// set created_at to the future, so that time is also the limit.
	now := s.from.Rows.Now.UnixMicro()
	ev.CommitTime = time.UnixMicro(min(cmp.Or(s.last.committed, s.last.row.Created, now), now))
	s.read++
	if s.last.unknown {
		s.unknown++
	}
	s.from.Progress.Count("sending the missing events", s.read, s.total)
	return true, nil
}

// readBatch returns the next events, and none at the end.
func (s *supply) readBatch(ctx context.Context) ([]supplied, error) {
	var batch []supplied
	var rows []rowset.Row
	for bytes := 0; s.sorted.Peek() != nil && len(rows) < rowset.FetchRows && bytes < mostBatchBytes; {
		e := s.sorted.Pop()
		batch = append(batch, supplied{event: e})
		rows = append(rows, e.row)
		bytes += e.bytes
	}
	if err := s.sorted.Err(); err != nil {
		return nil, err
	}
	err := s.from.Rows.Fetch(ctx, rows, func(i int, _ rowset.Order, ev *outbox.Event) error {
		batch[i].content = *ev
		return nil
	})
	if err != nil {
		return nil, err
	}
	return batch, nil
}
