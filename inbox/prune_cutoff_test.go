package inbox

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/inboxrow"
)

// hourlyStream has a max age of a day. Its message n was stored 10 - n hours ago.
type hourlyStream struct {
	jetstream.Stream
	unread error // of GetMsg
}

func (hourlyStream) Info(context.Context, ...jetstream.StreamInfoOpt) (*jetstream.StreamInfo, error) {
	return &jetstream.StreamInfo{Config: jetstream.StreamConfig{MaxAge: 24 * time.Hour}}, nil
}

func (s hourlyStream) GetMsg(_ context.Context, n uint64, _ ...jetstream.GetMsgOpt) (*jetstream.RawStreamMsg, error) {
	return &jetstream.RawStreamMsg{Time: time.Now().Add(-time.Duration(10-n) * time.Hour)}, s.unread
}

// Prune keeps the claim of each event that can come again, with a margin for the clocks. It deletes nothing if it
// cannot find out. The consumer has acks up to message 4, and has delivered message 8.
func TestCutOffOfAPrune(t *testing.T) {
	t.Parallel()
	const day, fifthMessage = 24 * time.Hour, 5*time.Hour + pruneMargin
	for name, c := range map[string]struct {
		olderThan        time.Duration
		noReplay         bool
		unacked, pending int
		unread, err      error
		want             time.Duration
	}{
		"max age and margin":  {olderThan: day + pruneMargin, unacked: 1, want: day + pruneMargin},
		"max age alone":       {olderThan: day, err: ErrTooYoung},
		"ack wait alone":      {olderThan: 10 * time.Minute, noReplay: true, err: ErrTooYoung},
		"all acked":           {olderThan: time.Hour, noReplay: true, want: time.Hour},
		"unacked":             {olderThan: time.Hour, noReplay: true, unacked: 1, want: fifthMessage},
		"undelivered":         {olderThan: time.Hour, noReplay: true, pending: 1, want: fifthMessage},
		"unacked, but recent": {olderThan: 6 * time.Hour, noReplay: true, unacked: 1, want: 6 * time.Hour},
		"unacked and expired": {
			olderThan: time.Hour, noReplay: true, unacked: 1, unread: jetstream.ErrMsgNotFound, want: time.Hour,
		},
		"unacked and unread": {
			olderThan: time.Hour, noReplay: true, unacked: 1, unread: context.DeadlineExceeded,
			err: context.DeadlineExceeded,
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			info := &jetstream.ConsumerInfo{NumAckPending: c.unacked, NumPending: uint64(c.pending)}
			info.Config.AckWait = 10 * time.Minute
			info.AckFloor = jetstream.SequenceInfo{Stream: 4, Consumer: 2}
			info.Delivered.Stream = 8
			cfg := PruneConfig{
				Stream: hourlyStream{unread: c.unread}, OlderThan: c.olderThan, NoReplay: c.noReplay,
				Consumer: answering{info: func() (*jetstream.ConsumerInfo, error) { return info, nil }},
			}
			before, err := cfg.cutOff(t.Context())
			if !errors.Is(err, c.err) || err == nil && time.Since(before) != c.want {
				t.Errorf("%s: the cut-off is %s ago: %v", name, time.Since(before), err)
			}
		})
	}
}

// The first message after the ack floor has left the stream. The next one may still come again, so it keeps its claim.
func TestPruneLooksPastADeletedMessage(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.publishMany(2, 1)
	m.must(m.stream.DeleteMsg(t.Context(), 1))
	second, err := m.stream.GetMsg(t.Context(), 2)
	m.must(err)
	oldest, err := PruneConfig{Stream: m.stream}.oldestUnacked(t.Context(), &jetstream.ConsumerInfo{NumAckPending: 1})
	if err != nil || !oldest.Equal(second.Time.Add(-pruneMargin)) {
		t.Errorf("the cut-off is %s for a message of %s: %v", oldest, second.Time, err)
	}
}

// Without its claim a stale crash note would look open, and its retry would be a second effect. So Prune deletes it.
// It keeps an open note, a dead letter, a held event, and each record that is young.
func TestWhatPruneKeeps(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	r := m.heldServer(Config{})
	m.must(r.process(t.Context(), m.events(1, 2)))
	m.exec(deadInsert, deadRow(m.name, m.event(0, 2), "e0", inboxrow.NoteMark, 1)...)
	m.exec(deadInsert, deadRow(m.name, m.event(2, 2), "e2", inboxrow.NoteMark, 1)...)
	m.insertDead(m.event(4, 2), "out of stock")
	m.insertHeld(m.event(6, 2))
	m.age(24 * time.Hour)
	m.must(r.process(t.Context(), []*delivery{m.event(1, 2)}))
	m.age(90 * time.Minute) // beyond the stream's max age
	_, err := m.prune(PruneConfig{OlderThan: 2 * time.Hour})
	m.must(err)
	claims, dead, held := m.idsIn(Table), m.idsIn(DeadTable), m.idsIn(HeldTable)
	if claims != "e1" || dead != "e2 e4" || held != "e6" {
		t.Errorf("%q have claims, %q are dead, and %q are held", claims, dead, held)
	}
	m.expectRows(SequencesTable+` WHERE aggregate_id = 'a1'`, 1)
	m.expectRows(`inbox_horizons WHERE now() - pruned_before BETWEEN '100 minutes' AND '3 hours'`, 1)
}
