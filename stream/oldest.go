package stream

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

// Searches remembers how far the server has searched a stream for each consumer's oldest message without an ack. For a
// rare subject such a search can read most of the stream, and the stream's writers wait meanwhile.
//
// It holds a few numbers for each filter of a present consumer, and no message. The zero value is ready for use. It
// must not be used concurrently.
type Searches struct {
	byConsumer map[string]*search
}

// search is what one look has left for the next about a consumer.
type search struct {
	terms string    // of the consumer
	floor uint64    // its ack floor
	end   streamEnd // the other fields say nothing about later sequences

	caughtUp uint64               // no message up to here waits, says the consumer; 0 once a search has taken that over
	cursors  map[string]*searched // by filter
}

// searched is how far the search for one filter has come.
type searched struct {
	from  uint64 // no earlier message of the filter waits
	found bool   // a message of the filter was at from

	// A long search has had no answer: the last failure, and the time before which it is not repeated.
	timeout error
	retryAt time.Time
}

// streamEnd identifies the last message of a stream. A stream that has gone back, or was recreated, uses the same
// sequences again, but at other times.
type streamEnd struct {
	sequence uint64
	storedAt time.Time
}

// Consumers is [Reader.Consumers] for a caller that asks again and again. The server searches no stretch of the stream
// twice for the same filter of a consumer. r.Stream must have been read anew before each call.
func (s *Searches) Consumers(ctx context.Context, r *Reader) ([]Consumer, error) {
	all, err := r.ListConsumers(ctx)
	if err != nil {
		return nil, err
	}
	s.keepOnly(all)
	intact := map[streamEnd]bool{}
	for i := range all {
		if err := s.complete(ctx, r, &all[i], intact); err != nil {
			return nil, err
		}
	}
	slices.SortStableFunc(all, byUrgency)
	return all, nil
}

// keepOnly forgets the consumers that are gone.
func (s *Searches) keepOnly(present []Consumer) {
	kept := map[string]*search{}
	for _, c := range present {
		if earlier := s.byConsumer[c.Name]; earlier != nil {
			kept[c.Name] = earlier
		}
	}
	s.byConsumer = kept
}

// complete adds its oldest message to a consumer that is behind. intact has the answers of continues in this look.
func (s *Searches) complete(ctx context.Context, r *Reader, c *Consumer, intact map[streamEnd]bool) error {
	if c.Unavailable {
		return nil
	}
	present := newSearch(c, r.Stream)
	earlier := s.byConsumer[c.Name]
	switch {
	case earlier == nil:
	case c.Behind == 0:
		// A consumer learns of a message a moment after the stream has stored it, and later still on a follower. So
		// an empty backlog vouches only for the messages that the previous look had seen already.
		present.caughtUp = min(earlier.end.sequence, present.end.sequence)
	case present.follows(earlier):
		same, err := r.continues(ctx, earlier.end, intact)
		if err != nil {
			return err
		}
		if same {
			present.caughtUp = earlier.caughtUp
			present.cursors = earlier.cursors
		}
	}
	if len(c.Subjects()) > 0 { // without a filter, the server finds the next message at once
		s.byConsumer[c.Name] = present
	}
	if c.Behind == 0 {
		return nil
	}
	oldest, err := present.oldest(ctx, r)
	if err != nil {
		return err
	}
	c.Since = oldest.StoredAt
	c.oldestEvent = oldest.EventID
	c.oldestAggregate = oldest.AggregateID
	return nil
}

// newSearch returns a search that begins at the consumer's ack floor.
func newSearch(c *Consumer, state State) *search {
	filters := c.Subjects()
	if len(filters) == 0 {
		filters = []string{">"}
	}
	s := &search{
		// The servers of a cluster can report slightly different times of creation, so only the second counts.
		terms:   fmt.Sprintf("%d %s %q", c.Created().Unix(), c.info.Config.DeliverPolicy, filters),
		floor:   c.info.AckFloor.Sequence,
		end:     streamEnd{state.LastSeq, state.LastTime},
		cursors: map[string]*searched{},
	}
	for _, filter := range filters {
		s.cursors[filter] = &searched{}
	}
	return s
}

// follows reports whether the consumer has merely worked since an earlier look. If it was recreated, reset or given
// another filter, messages can wait for it that did not then.
func (s *search) follows(earlier *search) bool {
	return s.terms == earlier.terms && s.floor >= earlier.floor
}

// continues reports whether the stream is still the one that once had this end. A last message that was removed since
// does not speak against that, because a work queue removes each. known saves repeated requests.
func (r *Reader) continues(ctx context.Context, end streamEnd, known map[streamEnd]bool) (bool, error) {
	if r.Stream.LastSeq <= end.sequence || end.sequence == 0 {
		return r.Stream.LastSeq == end.sequence && r.Stream.LastTime.Equal(end.storedAt), nil
	}
	if same, asked := known[end]; asked {
		return same, nil
	}
	m, err := r.At(ctx, end.sequence)
	removed := errors.Is(err, ErrNoMessage)
	if err != nil && !removed {
		return false, err
	}
	known[end] = removed || m.StoredAt.Equal(end.storedAt)
	return known[end], nil
}

// oldest returns the oldest message that the consumer has not acked: the first after its ack floor that matches any of
// its filters. It returns the zero Message if there is none.
func (s *search) oldest(ctx context.Context, r *Reader) (Message, error) {
	oldest, err := s.first(ctx, r)
	if err != nil {
		return Message{}, err
	}
	skipped := s.caughtUp > s.floor
	s.caughtUp = 0
	if oldest.Sequence > 0 || !skipped {
		return oldest, nil
	}
	// The backlog is in the stretch that was skipped, as when the consumer's server had fallen behind the stream.
	for filter := range s.cursors {
		s.cursors[filter] = &searched{}
	}
	return s.first(ctx, r)
}

// first continues the search for each filter, and returns the earliest of their messages.
func (s *search) first(ctx context.Context, r *Reader) (first Message, err error) {
	for _, filter := range slices.Sorted(maps.Keys(s.cursors)) {
		cursor := s.cursors[filter]
		cursor.skipThrough(max(s.floor, s.caughtUp))
		m, err := cursor.next(ctx, &Reader{Conn: r.Conn, Domain: r.Domain, Stream: r.Stream, Subjects: filter})
		if err != nil {
			return Message{}, err
		}
		if m.Sequence > 0 && (first.Sequence == 0 || m.Sequence < first.Sequence) {
			first = m
		}
	}
	return first, nil
}

func (c *searched) skipThrough(sequence uint64) {
	if c.from <= sequence {
		c.from = sequence + 1
		c.found = false
	}
}

// next returns the first message on r's subjects from the cursor on, or the zero Message, and moves the cursor to it.
// A message that was found before is read again by its sequence, which shows whether it has been removed.
func (c *searched) next(ctx context.Context, r *Reader) (Message, error) {
	if c.found {
		m, err := r.At(ctx, c.from)
		if !errors.Is(err, ErrNoMessage) {
			return m, err
		}
		c.skipThrough(c.from)
	}
	m, err := c.search(ctx, r)
	if err != nil && !errors.Is(err, ErrNoMessage) {
		return Message{}, err
	}
	// The next look can only check that the stream is the same up to its present end, so the cursor stops there.
	*c = searched{from: r.Stream.LastSeq + 1}
	if m.Sequence > 0 && m.Sequence <= r.Stream.LastSeq {
		*c = searched{from: m.Sequence, found: true}
	}
	return m, nil
}

// searchPause is how long a search rests that has twice had no answer. The first timeout can be an election's.
const searchPause = 5 * time.Minute

// search asks the server for the first message on r's subjects from the cursor on. A search that outlasts its request
// would stall the writers in vain at each look, so it pauses, and the consumers stay unknown meanwhile.
func (c *searched) search(ctx context.Context, r *Reader) (Message, error) {
	long := r.Subjects != ">" && r.Stream.bytesFrom(c.from) > longSearchBytes
	if long && time.Now().Before(c.retryAt) {
		return Message{}, c.timeout
	}
	m, err := r.get(ctx, query{Seq: c.from, Next: r.Subjects, once: long})
	if !long || !errors.Is(err, context.DeadlineExceeded) {
		return m, err
	}
	if c.timeout != nil {
		c.retryAt = time.Now().Add(searchPause)
	}
	c.timeout = err
	return Message{}, err
}

// longSearchBytes is a stretch that a server can take longer than askEvery to search.
const longSearchBytes = 16 << 20

// bytesFrom estimates the size of the messages from a sequence on.
func (s State) bytesFrom(sequence uint64) uint64 {
	if s.Messages == 0 || sequence > s.LastSeq {
		return 0
	}
	return min(s.LastSeq-sequence+1, s.Messages) * (s.Bytes / s.Messages)
}
