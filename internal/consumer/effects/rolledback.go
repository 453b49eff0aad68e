package effects

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// MostRanges is the largest number of ranges of rolled-back events that a balance lists. A failover adds one.
const MostRanges = 100

// Transaction is what the producer's database shows of the transaction that wrote a message's event.
type Transaction uint8

// The answers.
const (
	Committed Transaction = iota // the outbox has the row
	Undone                       // a failover or a restore has rolled it back
	NotFound                     // neither is known: the row was deleted, not compared, or is of another outbox
)

// Range is the messages of one origin between two stream sequences, with both ends. The origin matters on a shared
// stream, where the rolled-back events of one slot lie among the committed ones of others.
type Range struct {
	Origin      outbox.Origin // zero: any
	First, Last uint64
}

var errRange = errors.New("want stream sequences as verify prints them, " +
	"for example 9-14 or outbox_relay@7301234567890123456:9-14")

// ParseRange reads a text of [Range.String].
func ParseRange(text string) (Range, error) {
	var r Range
	if origin, sequences, found := strings.Cut(text, ":"); found {
		slot, system, _ := strings.Cut(origin, "@")
		if slot == "" || system == "" {
			return Range{}, errRange
		}
		r.Origin = outbox.Origin{Slot: slot, System: system}
		text = sequences
	}
	first, last, _ := strings.Cut(text, "-")
	var err error
	if r.First, err = strconv.ParseUint(first, 10, 64); err != nil {
		return Range{}, errRange
	}
	if r.Last, err = strconv.ParseUint(last, 10, 64); err != nil {
		return Range{}, errRange
	}
	if r.First > r.Last {
		return Range{}, errRange
	}
	return r, nil
}

// String returns slot@system:first-last, or first-last for any origin.
func (r Range) String() string {
	if r.Origin == (outbox.Origin{}) {
		return fmt.Sprintf("%d-%d", r.First, r.Last)
	}
	return fmt.Sprintf("%s:%d-%d", r.Origin, r.First, r.Last)
}

func (r Range) has(m *stream.Message) bool {
	ofOrigin := r.Origin == outbox.Origin{} || r.Origin == m.Origin
	return ofOrigin && r.First <= m.Sequence && m.Sequence <= r.Last
}

// Ranges are the messages that an operator has declared rolled back.
type Ranges []Range

// Transaction serves as Options.Transaction where the producer's database is out of reach.
func (all Ranges) Transaction(m *stream.Message) Transaction {
	if slices.ContainsFunc(all, func(r Range) bool { return r.has(m) }) {
		return Undone
	}
	return Committed
}

// rangeFinder joins a consumer's rolled-back events into ranges. It must get the consumer's messages in their order.
type rangeFinder struct {
	ranges  Ranges
	open    map[outbox.Origin]int // the index of the range that the origin's next rolled-back event extends
	tooMany bool
}

// include adds a rolled-back message to the ranges: it extends the open range of the message's origin, or else opens a
// new one. A range stays open until exclude gets a message of that origin. Beyond MostRanges it only sets tooMany.
func (f *rangeFinder) include(m *stream.Message) {
	if i, isOpen := f.open[m.Origin]; isOpen {
		f.ranges[i].Last = m.Sequence
		return
	}
	if len(f.ranges) == MostRanges {
		f.tooMany = true
		return
	}
	if f.open == nil {
		f.open = map[outbox.Origin]int{}
	}
	f.open[m.Origin] = len(f.ranges)
	f.ranges = append(f.ranges, Range{Origin: m.Origin, First: m.Sequence, Last: m.Sequence})
}

// exclude makes sure that no range has a message.
func (f *rangeFinder) exclude(m *stream.Message) { delete(f.open, m.Origin) }

// texts returns the ranges, or none if they are too many: with only a part of them, the rest would be redelivered.
func (f *rangeFinder) texts() []string {
	texts := []string{}
	if f.tooMany {
		return texts
	}
	for _, r := range f.ranges {
		texts = append(texts, r.String())
	}
	return texts
}
