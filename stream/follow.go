package stream

import (
	"cmp"
	"context"
	"errors"
	"time"
)

// FollowConfig selects the messages for [Follow]. Set at most one of From, Since and Last; without them Follow begins
// with the next new message.
type FollowConfig struct {
	Stream string
	From   uint64    // begin at this sequence
	Since  time.Time // begin with the first message that was stored then or later
	Last   uint64    // begin with so many of the newest messages
	Once   bool      // end at the message that is the newest now
	Bodies bool      // read the payloads, too
}

// lookEvery is the time between two requests for a new message.
const lookEvery = 250 * time.Millisecond

// Follow calls visit for a stream's messages in order, until visit returns an error, the connection breaks, or ctx
// ends. It returns that error, or the cause of ctx. With Once it returns nil after the last message.
func Follow(ctx context.Context, conn ConnConfig, cfg FollowConfig, visit func(Message) error) error {
	if resolved, err := conn.Resolve(); err == nil { // DialAPI reports the error
		conn = resolved
	}
	nc, err := DialAPI(ctx, conn)
	if err != nil {
		return err
	}
	defer nc.Close()
	state, err := Inspect(ctx, nc, conn.JSDomain, cfg.Stream)
	if err != nil {
		return err
	}
	r := &Reader{Conn: nc, Domain: conn.JSDomain, Stream: state, Subjects: ">", Bodies: cfg.Bodies}
	next, err := cfg.start(ctx, r)
	if err != nil {
		return err
	}
	// First visit the messages that are there, and then poll for new ones.
	var visitErr error
	err = r.Scan(ctx, next, state.LastSeq, func(m Message) bool {
		next = m.Sequence + 1
		visitErr = visit(m)
		return visitErr == nil
	})
	if visitErr != nil || err != nil || cfg.Once {
		return cmp.Or(visitErr, context.Cause(ctx), err)
	}
	return r.pollFrom(ctx, next, visit)
}

// pollFrom visits the messages from a sequence on as they arrive, until visit or a read fails, or ctx ends.
func (r *Reader) pollFrom(ctx context.Context, next uint64, visit func(Message) error) error {
	for {
		m, err := r.Next(ctx, next)
		if errors.Is(err, ErrNoMessage) {
			select {
			case <-ctx.Done():
				return context.Cause(ctx)
			case <-time.After(lookEvery):
				continue
			}
		}
		if err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
		if err := visit(m); err != nil {
			return err
		}
		next = m.Sequence + 1
	}
}

// start returns the first sequence to visit, by cfg.From, cfg.Since or cfg.Last.
func (cfg FollowConfig) start(ctx context.Context, r *Reader) (uint64, error) {
	s := r.Stream
	first := max(s.FirstSeq, 1)
	switch {
	case cfg.From > s.LastSeq+1 && !cfg.Once: // From lies beyond the end, so the stream has been recreated
		return first, nil
	case cfg.From > 0:
		return cfg.From, nil
	case !cfg.Since.IsZero():
		return r.Since(ctx, cfg.Since)
	}
	// Begin cfg.Last sequences before the end, but not before the first message. For 0 that is the next new message.
	return max(first, s.LastSeq+1-min(cfg.Last, s.LastSeq)), nil
}

// Since returns the first sequence of a message that was stored at a time or later, or else the one behind the end of
// the stream.
func (r *Reader) Since(ctx context.Context, at time.Time) (uint64, error) {
	return r.seek(ctx, at, func(m *Message) time.Time { return m.StoredAt })
}

// Committed returns the first sequence of a slot's event that committed at a time or later. The messages of others, and
// those of a repair, can lead it astray: their times do not rise with the slot's.
func (r *Reader) Committed(ctx context.Context, at time.Time, slot string) (uint64, error) {
	return r.seek(ctx, at, func(m *Message) time.Time {
		if m.Of(slot) && !m.Repaired && !m.CommittedAt.IsZero() {
			return m.CommittedAt
		}
		return m.StoredAt
	})
}

// seek returns the first sequence whose message has this time or a later one, by a binary search. of returns a
// message's time. Messages may have been removed, so the message that Next finds can lie after the middle.
func (r *Reader) seek(ctx context.Context, at time.Time, of func(*Message) time.Time) (uint64, error) {
	low, high := max(r.Stream.FirstSeq, 1), r.Stream.LastSeq+1
	for low < high {
		middle := low + (high-low)/2
		m, err := r.Next(ctx, middle)
		switch {
		case errors.Is(err, ErrNoMessage), err == nil && m.Sequence >= high: // the upper half has no message
			high = middle
		case err != nil:
			return 0, err
		case of(&m).Before(at):
			low = m.Sequence + 1
		default:
			high = middle
		}
	}
	return low, nil
}
