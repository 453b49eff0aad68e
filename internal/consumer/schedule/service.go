package schedule

import (
	"slices"
	"time"
)

// Service is the schedule of one service on one stream. The zero value is ready, and it belongs to one goroutine.
//
// Each round calls Begin, compares as many pending blocks as it can, and passes their tallies to Record. A block stays
// pending until it is recorded, so a round may end anywhere.
type Service struct {
	view   View
	first  Block   // the number of blocks[0]
	blocks []state // one for each block of the stream

	newest       time.Time // of the newest record that a comparison has seen
	newestBlocks []Block   // with a record of that time, sorted; all records of a transaction have the same
	swept        bool      // a sweep has been complete

	lastNewest, lastFaulty, lastOpen Block // the block of each kind that had the last turn
}

// state is what a service remembers of a block. A large stream has hundreds of thousands, so it is small.
type state struct {
	lost, unknown           uint16
	unacked, recorded, open bool // as in Tally
	due, stale              bool
}

func (b state) faults() uint64 { return uint64(b.lost) + uint64(b.unknown) }

// Queue selects pending blocks.
type Queue int

// The queues, in the order in which a round serves them.
const (
	Due Queue = iota
	Stale
)

func (b state) in(q Queue) bool {
	if q == Due {
		return b.due
	}
	return b.stale
}

// Begin starts a round, and marks the blocks that it should compare. wentBack means that the stream has lost its end
// since the last round, so that a sequence can have another message now.
func (s *Service) Begin(v View, wentBack bool) {
	earlier := s.view
	s.view = v
	s.fitToStream()
	s.markWitnesses()
	s.lastFaulty = s.markInTurn(s.faulty(), s.lastFaulty)
	s.lastOpen = s.markInTurn(s.open(), s.lastOpen)
	if wentBack || v.Basis != earlier.Basis {
		s.beginSweep()
	} else {
		s.markAfter(earlier.Last, v.Last, func(state) bool { return true })
	}
	for durable, acked := range v.Acked {
		before, known := earlier.Acked[durable]
		if !known || acked < before { // the consumer is new to the watcher, or has begun again
			before = acked - min(acked, 1)
		}
		s.markAcks(before, acked)
	}
}

// aheadOfSweep bounds the newly acked sequences that do not wait for the sweep. The ack of a consumer with a narrow
// filter can cross the whole stream at once.
const aheadOfSweep = 250_000

// markAcks marks the blocks that a consumer's ack has passed. That includes the newest stale ones, because a sweep can
// take hours to reach a consumer that is behind.
func (s *Service) markAcks(before, acked uint64) {
	s.markAfter(before, acked, func(b state) bool { return b.unacked && !b.stale })
	recent := acked - min(acked, aheadOfSweep)
	s.markAfter(max(before, recent), acked, func(b state) bool { return b.stale })
}

// fitToStream drops the blocks that have left the stream, and adds the new ones.
func (s *Service) fitToStream() {
	if s.view.empty() {
		s.blocks = nil
		return
	}
	first := BlockOf(s.view.First)
	wanted := int(BlockOf(s.view.Last)-first) + 1
	if first >= s.first {
		s.blocks = slices.Delete(s.blocks, 0, min(int(first-s.first), len(s.blocks)))
	} else { // the stream was restored, or its new leader has expired less
		returned := slices.Repeat([]state{{stale: true}}, min(int(s.first-first), wanted))
		s.blocks = append(returned, s.blocks...)
	}
	s.first = first
	s.blocks = s.blocks[:min(wanted, len(s.blocks))]
	s.blocks = append(s.blocks, make([]state, wanted-len(s.blocks))...)
}

// at returns the state of a block, or nil if that is outside the stream.
func (s *Service) at(b Block) *state {
	if b < s.first || b-s.first >= Block(len(s.blocks)) {
		return nil
	}
	return &s.blocks[b-s.first]
}

func (s *Service) mark(b Block) {
	if known := s.at(b); known != nil {
		known.due = true
	}
}

// markAfter marks the blocks of the sequences after one and up to another, as far as they meet a condition.
func (s *Service) markAfter(after, through uint64, condition func(state) bool) {
	from := max(after+1, s.view.First)
	through = min(through, s.view.Last)
	if from > through {
		return
	}
	for b := BlockOf(from); b <= BlockOf(through); b++ {
		if condition(*s.at(b)) {
			s.mark(b)
		}
	}
}

// markWitnesses marks a block with a newest record, and the last two blocks with records. It takes two because
// concurrent handlers commit in any order, and the last block may have only just begun.
func (s *Service) markWitnesses() {
	s.newestBlocks = slices.DeleteFunc(s.newestBlocks, func(b Block) bool { return s.at(b) == nil })
	s.lastNewest = s.markInTurn(s.newestBlocks, s.lastNewest)
	wanted := 2
	for i := len(s.blocks) - 1; i >= 0 && wanted > 0; i-- {
		if s.blocks[i].recorded {
			s.blocks[i].due = true
			wanted--
		}
	}
}

// markInTurn marks the next of some blocks after the last one, and returns it. So a large loss that nobody cures costs
// no more than a small one, and so do many dead letters.
func (s *Service) markInTurn(blocks []Block, last Block) Block {
	if len(blocks) == 0 {
		return last
	}
	i, _ := slices.BinarySearch(blocks, last+1)
	next := blocks[i%len(blocks)]
	s.mark(next)
	return next
}

func (s *Service) faulty() []Block { return s.where(func(b state) bool { return b.faults() > 0 }) }

func (s *Service) open() []Block { return s.where(func(b state) bool { return b.open }) }

func (s *Service) where(condition func(state) bool) (found []Block) {
	for i, b := range s.blocks {
		if condition(b) {
			found = append(found, s.first+Block(i))
		}
	}
	return found
}

// beginSweep makes all blocks stale. Their faults count until a comparison shows that they are gone.
func (s *Service) beginSweep() {
	s.newest = time.Time{} // another server has another clock
	for i := range s.blocks {
		s.blocks[i].stale = true
	}
}

// Pending returns the newest blocks of a queue, up to limit.
func (s *Service) Pending(q Queue, limit int) (pending []Block) {
	for i := len(s.blocks) - 1; i >= 0 && len(pending) < limit; i-- {
		if s.blocks[i].in(q) {
			pending = append(pending, s.first+Block(i))
		}
	}
	return pending
}

// Awaits reports whether a block of the stream is in a queue.
func (s *Service) Awaits(q Queue, b Block) bool { return s.at(b).in(q) }

// Worsens reports whether a tally has more faults than its block had.
func (s *Service) Worsens(t Tally) bool { return t.Lost+t.Unknown > s.at(t.Block).faults() }

func (s *Service) improves(t Tally) bool { return t.Lost+t.Unknown < s.at(t.Block).faults() }

// surprises reports whether a tally has a new fault in a block that no sweep was about to compare.
func (s *Service) surprises(t Tally) bool { return s.Worsens(t) && !s.at(t.Block).stale }

// Record stores the tallies of some blocks, which were compared under the view of this round.
func (s *Service) Record(tallies []Tally) {
	faulty := s.faulty()
	// The first fault can be the end of a larger loss. Further ones begin no sweep, or a service that keeps losing
	// effects would be swept for ever.
	if len(faulty) == 0 && slices.ContainsFunc(tallies, s.surprises) {
		s.beginSweep()
	}
	if slices.ContainsFunc(tallies, s.improves) {
		for _, b := range faulty {
			s.mark(b)
		}
	}
	for _, t := range tallies {
		*s.at(t.Block) = state{
			lost: uint16(t.Lost), unknown: uint16(t.Unknown), unacked: t.Unacked, recorded: t.Recorded, open: t.Open,
		}
		s.noteNewest(t)
	}
	s.swept = s.swept || len(s.Pending(Stale, 1)) == 0
}

func (s *Service) noteNewest(t Tally) {
	if t.Newest.IsZero() || t.Newest.Before(s.newest) {
		return
	}
	if t.Newest.After(s.newest) {
		s.newest = t.Newest
		s.newestBlocks = nil
	}
	if i, known := slices.BinarySearch(s.newestBlocks, t.Block); !known {
		s.newestBlocks = slices.Insert(s.newestBlocks, i, t.Block)
	}
}

// Totals is what is known of a service in the whole stream.
type Totals struct {
	Lost, Unknown uint64
	Unchecked     uint64 // sequences in pending blocks
	Swept         bool   // a sweep has been complete; before that, a count of 0 proves nothing
}

// Totals adds the blocks up.
func (s *Service) Totals() Totals {
	t := Totals{Swept: s.swept}
	for i, b := range s.blocks {
		t.Lost += uint64(b.lost)
		t.Unknown += uint64(b.unknown)
		if b.stale || b.due {
			t.Unchecked += s.view.sequencesIn(s.first + Block(i))
		}
	}
	return t
}
