package ledger

import (
	"math"
	"slices"
	"time"

	"github.com/relay/relay/stream"
)

// StreamHistory explains which messages a stream has removed by its own rules. JetStream does not say why a message is
// gone, and limits change, so the explanation is accumulated from observations.
type StreamHistory struct {
	Stream StreamID `json:"stream"`
	// Former are the ids that the stream had before NATS reset its creation time. Their receipts expire by this
	// history, but do not prove that a message is still there: a comparison reads the stream again.
	Former []StreamID `json:"former,omitempty"`

	// The last observation.
	Limits   Limits `json:"limits"`
	FirstSeq uint64 `json:"first_seq"`
	LastSeq  uint64 `json:"last_seq"`
	Bytes    uint64 `json:"bytes"`
	Deleted  uint64 `json:"deleted,omitempty"` // messages that were removed from the middle

	Losses []Loss `json:"losses,omitempty"`
	// ForgottenThrough keeps that of the header while another stream is the one that was observed last.
	ForgottenThrough uint64 `json:"forgotten_through,omitempty"`

	Limited         bool   `json:"limited"`          // the stream may have removed messages by itself
	ExpiredThrough  uint64 `json:"expired_through"`  // an absent message up to this sequence has expired
	ExpiredBefore   int64  `json:"expired_before"`   // so has one that committed earlier, in Unix microseconds
	DoubtfulThrough uint64 `json:"doubtful_through"` // one up to this sequence may have
}

// Limits are the rules by which a stream removes messages.
type Limits struct {
	Age        time.Duration `json:"age"`
	Messages   uint64        `json:"messages"`
	Bytes      uint64        `json:"bytes"`
	DiscardOld bool          `json:"discard_old"`
	Anywhere   bool          `json:"anywhere"` // not only the oldest: a work queue, interest, or a limit for each subject
}

// Remove reports whether the limits ever remove a message.
func (l Limits) Remove() bool { return l.Age > 0 || l.DiscardOld || l.Anywhere }

// ExplainUntil returns the commit time up to which the limits can have removed a message by now, in Unix microseconds;
// 0 if they remove none.
func (l Limits) ExplainUntil(now time.Time) int64 {
	switch {
	case l.Anywhere, l.DiscardOld:
		return math.MaxInt64
	case l.Age > 0:
		return l.tooOld(now)
	}
	return 0
}

// tooOld returns the time before which a message has reached the maximum age.
func (l Limits) tooOld(now time.Time) int64 {
	skew := min(l.Age/10, time.Minute) // between the clocks of relay, PostgreSQL and NATS
	return now.Add(skew - l.Age).UnixMicro()
}

// LimitsOf returns the limits of a stream.
func LimitsOf(s stream.State) Limits {
	return Limits{
		Age: s.MaxAge, Messages: uint64(max(s.MaxMsgs, 0)), Bytes: uint64(max(s.MaxBytes, 0)),
		DiscardOld: s.Discard == "old" && (s.MaxMsgs > 0 || s.MaxBytes > 0),
		Anywhere:   s.Retention != "limits" || s.MaxMsgsPerSubject > 0,
	}
}

// Observation is the state of a stream at one moment.
type Observation struct {
	stream.State
	At         time.Time
	MaxPayload int64 // of the server
}

// Head returns the sequence up to which the stream has removed every message.
func (o Observation) Head() uint64 {
	if o.Messages == 0 {
		return o.LastSeq
	}
	return o.FirstSeq - 1
}

// Deleted returns the number of messages that were removed after the head.
func (o Observation) Deleted() uint64 { return o.LastSeq - o.Head() - o.Messages }

// of reports whether the stream has or had an id.
func (h StreamHistory) of(id StreamID) bool { return h.Stream == id || slices.Contains(h.Former, id) }

// continuedBy reports whether an observation with an unknown id is of this stream: NATS has reset the creation time to
// a later one, and neither end of the stream has gone back.
func (h StreamHistory) continuedBy(o Observation) bool {
	resetToLater := o.CreatedWasReset() && IDOf(o.Created) > h.Stream
	goesOn := o.LastSeq >= h.LastSeq && o.Head()+1 >= h.FirstSeq
	return resetToLater && goesOn
}

// observe returns the history with the observation o added. stale means that observations were lost in between.
func (h StreamHistory) observe(o Observation, stale bool) StreamHistory {
	h.explainRemovals(o, stale)
	h.setLastObservation(o)
	return h
}

// explainRemovals classifies the messages that have left between the last observation and o. They count as expired if
// the limits explain their absence, or if the limits have changed and no observation was lost. They are doubtful if the
// limits only may explain it. It also notes in Limited whether limits may ever have removed a message. stale means that
// observations were lost.
func (h *StreamHistory) explainRemovals(o Observation, stale bool) {
	limits := LimitsOf(o.State)
	head := o.Head() // every message up to this sequence is gone
	changed := h.Stream != 0 && limits != h.Limits
	moved := head+1 > max(h.FirstSeq, 1) // messages have left the start of the stream
	isFull, mayHaveBeenFull := h.fullness(o, limits)
	removesAnywhere := limits.Anywhere || h.Limits.Anywhere && !stale
	switch {
	case removesAnywhere: // such limits explain every absence
		h.ExpiredThrough = o.LastSeq
	case !moved: // there is nothing to explain
	case isFull, changed && !stale:
		h.ExpiredThrough = max(h.ExpiredThrough, head)
	case stale, mayHaveBeenFull:
		h.DoubtfulThrough = head
	}
	// A limit of n messages explains the absence of all but the last n sequences.
	if limits.DiscardOld && limits.Messages > 0 && o.LastSeq > limits.Messages {
		h.ExpiredThrough = max(h.ExpiredThrough, min(head, o.LastSeq-limits.Messages))
	}
	if limits.Age > 0 && moved {
		h.ExpiredBefore = max(h.ExpiredBefore, limits.tooOld(o.At))
	}
	// Messages are gone at the first observation, or observations were lost: the limits of that time are not known.
	unknownLimits := h.Stream == 0 && head > 0 || stale
	h.Limited = h.Limited || unknownLimits || changed || limits.Remove()
}

// fullness reports whether a stream that discards old messages by size is too full for the largest message, and whether
// the messages that were added since the last observation could have made it so.
func (h *StreamHistory) fullness(o Observation, limits Limits) (isFull, mayHaveBeenFull bool) {
	if bySize := limits.DiscardOld && limits.Bytes > 0; !bySize {
		return false, false
	}
	const overhead = 2048 // of a stored message, with its subject
	largest := uint64(o.MaxPayload) + overhead
	added := o.LastSeq - min(h.LastSeq, o.LastSeq) // 0 if the broker has gone back
	isFull = o.Messages > 0 && o.Bytes+largest > limits.Bytes
	mayHaveBeenFull = h.Bytes+added*largest > limits.Bytes
	return isFull, mayHaveBeenFull
}

// setLastObservation makes o the last observation. If the stream has a new id, the old one joins Former.
func (h *StreamHistory) setLastObservation(o Observation) {
	limits := LimitsOf(o.State)
	hasNewID := h.Stream != 0 && h.Stream != IDOf(o.Created)
	if hasNewID && !slices.Contains(h.Former, h.Stream) {
		h.Former = slices.Concat(h.Former, []StreamID{h.Stream})
	}
	h.Stream = IDOf(o.Created)
	h.Limits = limits
	h.FirstSeq = o.Head() + 1
	h.LastSeq = o.LastSeq
	h.Bytes = o.Bytes
	h.Deleted = 0
	if !limits.Anywhere {
		h.Deleted = o.Deleted()
	}
}

// Expired reports whether the stream's own rules explain the absence of a receipt's message.
func (h StreamHistory) Expired(receipt Entry) bool {
	return receipt.Sequence <= h.ExpiredThrough || receipt.Sequence < h.FirstSeq && receipt.Committed < h.ExpiredBefore
}

// MayHaveRemoved reports whether the limits that were last observed can have removed a receipt's message by now.
// Nothing is known of a stream that was never observed.
func (h StreamHistory) MayHaveRemoved(receipt Entry, now time.Time) bool {
	return h.Stream == 0 || h.Limits.Remove() && receipt.Committed < h.Limits.ExplainUntil(now)
}
