package inbox

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/limits"
)

// When a message expires after its delivery, JetStream forgets it as if it were acked, and delivers the next one. So
// MaxAckPending limits nothing for a consumer that is behind by the stream's max age, and its position shows no loss.
// Such a message exists only in the lanes, where it can still have its effect. It is lost when the session ends, which
// it does when the lanes overflow.
const (
	mostSpans = 16 // rows of inbox_expired for one session; the sequences of a partition are hardly ever consecutive

	unrecordedSelect = `SELECT n FROM unnest($2::text[], $3::bigint[]) e (id, n)
		WHERE NOT EXISTS (SELECT FROM processed_events WHERE consumer = $1 AND event_id = e.id)`
	unheld = ` AND NOT EXISTS (SELECT FROM inbox_held WHERE consumer = $1 AND event_id = e.id)`
)

var errOverflow = errors.New("the lanes hold more messages than JetStream's window explains")

// checkBound returns errOverflow, which ends the session, if the lanes hold far more messages than the consumer's
// MaxAckPending. That happens when messages expire after their delivery: JetStream counts them as acked and delivers
// more, while they still wait here. It also returns the MaxAckPending for the next call, which can be larger.
func (s *session) checkBound(ctx context.Context, maxAckPending int) (int, error) {
	// A message stays for a moment after its ack, while the next one is already here.
	overflows := func() bool { return s.lanes.len() > 2*maxAckPending+s.Concurrency*s.Batch }
	if !overflows() {
		return maxAckPending, nil
	}
	// Somebody may have raised MaxAckPending, or lowered it below the number of unacked events. A session needs all
	// unacked events in its lanes before it handles any, so their number is no overflow either.
	if info, err := s.consumer.Info(ctx); err == nil {
		maxAckPending = max(maxAckPending, info.Config.MaxAckPending, info.NumAckPending)
	}
	if !overflows() {
		return maxAckPending, nil
	}
	s.Log.Warn("messages leave the stream faster than this consumer handles them, so it drops those in memory: raise the stream's limits",
		"messages", s.lanes.len())
	return maxAckPending, errOverflow
}

// reportForgotten logs and records the lost messages among those that a session has given back to JetStream: a message
// that has expired since its delivery will not come again. lastState is that of the consumer, or nil.
//
// It returns only when that is done, or ctx has ended. While the database is unreachable a loss cannot be recorded, so
// the next session must wait: then the consumer's position falls behind the stream, which others can see.
func (s *session) reportForgotten(ctx context.Context, givenBack []*delivery, lastState *jetstream.ConsumerInfo) {
	if len(givenBack) == 0 {
		return
	}
	pauses := newPauses(serverFirstPause, serverMaxPause)
	for {
		lastState = cmp.Or(s.lastLook(ctx), lastState, s.info) // more of them expire while this waits
		passed := upToAckFloor(givenBack, lastState)
		if len(passed) == 0 {
			return
		}
		lost, err := s.recordForgotten(ctx, passed)
		if err == nil {
			if len(lost) > 0 {
				s.logForgotten(lost)
			}
			return
		}
		if ctx.Err() != nil { // no time is left to find out, so all count as lost
			s.logForgotten(sequencesOf(passed), "not_in_inbox_expired", err)
			return
		}
		pause := pauses.NextBackOff()
		s.Log.Warn("expired messages could not be recorded, and no events are consumed until they are", "reason", err, "pause", pause)
		wait(ctx.Done(), pause)
	}
}

// upToAckFloor returns the events that JetStream counts as acked, and does not deliver again.
func upToAckFloor(events []*delivery, info *jetstream.ConsumerInfo) []*delivery {
	aboveFloor := func(d *delivery) bool { return d.StreamSequence > info.AckFloor.Stream }
	return slices.DeleteFunc(slices.Clone(events), aboveFloor)
}

// lastLook returns the consumer's state, or nil. It hardly delays a stop.
func (s *session) lastLook(ctx context.Context) *jetstream.ConsumerInfo {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cmp.Or(limits.Of(ctx).Glance, lastLookTimeout))
	defer cancel()
	info, _ := s.consumer.Info(ctx)
	return info
}

func (s *session) logForgotten(sequences []uint64, more ...any) {
	s.Log.With(more...).Error("messages have left the stream before this consumer had handled them: their events have no effect unless they are sent again",
		"messages", len(sequences), "first_sequence", slices.Min(sequences), "last_sequence", slices.Max(sequences))
}

func sequencesOf(messages []*delivery) (sequences []uint64) {
	for _, d := range messages {
		sequences = append(sequences, d.StreamSequence)
	}
	return sequences
}

// recordForgotten finds the lost messages among those that JetStream counts as acked (passed): the ones that no replica
// has handled, held or set aside. It records them in inbox_expired, and returns their stream sequences.
func (s *session) recordForgotten(ctx context.Context, passed []*delivery) (lost []uint64, err error) {
	question, cancel := context.WithTimeout(context.WithoutCancel(ctx), questionTimeout)
	defer cancel()
	ids := make([]string, len(passed))
	for i, d := range passed {
		ids[i] = d.recordID()
	}
	query := unrecordedSelect
	if s.extended {
		query += unheld
	}
	statements := &pgx.Batch{}
	statements.Queue(query, s.Name, ids, sequencesOf(passed)).Query(func(rows pgx.Rows) (err error) {
		lost, err = pgx.CollectRows(rows, pgx.RowTo[uint64])
		return err
	})
	if err := s.db.Ask(question, statements); err != nil {
		return lost, err
	}
	if len(lost) == 0 || !s.extended { // the first three tables do not include inbox_expired
		return lost, nil
	}
	return lost, s.recordExpired(ctx, spansOf(lost, mostSpans)...)
}

// spansOf covers the sequences with no more than most spans. If that takes spans which include other sequences, it
// bridges the narrowest gaps.
func spansOf(sequences []uint64, most int) (spans []span) {
	sorted := slices.Sorted(slices.Values(sequences))
	gaps := make([]uint64, len(sorted)) // before each
	for i := 1; i < len(sorted); i++ {
		gaps[i] = sorted[i] - sorted[i-1]
	}
	bridged := widestToBridge(gaps, most)
	for i, sequence := range sorted {
		if i == 0 || gaps[i] > bridged {
			spans = append(spans, span{first: sequence})
		}
		spans[len(spans)-1].last = sequence
	}
	return spans
}

// widestToBridge returns the widest gap that must lie inside a span, if there are to be no more than most spans. Each
// wider gap begins another span, so at most most-1 may be wider. Neighbours have a gap of 1, and always share a span.
func widestToBridge(gaps []uint64, most int) uint64 {
	if len(gaps) <= most {
		return 1
	}
	ascending := slices.Sorted(slices.Values(gaps))
	return max(1, ascending[len(gaps)-most])
}
