package schedule

import (
	"slices"
	"time"
)

// BlockSize is the number of sequences in a block. Each round reads the witnesses' records again, so blocks are small.
const BlockSize = 250

// Block is the number of a block: a sequence divided by BlockSize.
type Block uint64

// BlockOf returns the block that has a sequence.
func BlockOf(sequence uint64) Block { return Block(sequence / BlockSize) }

// First returns the block's first sequence.
func (b Block) First() uint64 { return uint64(b) * BlockSize }

// Last returns the block's last sequence.
func (b Block) Last() uint64 { return b.First() + BlockSize - 1 }

// Tally is the result of comparing one block for one service.
type Tally struct {
	Block         Block
	Lost, Unknown uint64    // the faults: acked messages without a record
	Unacked       bool      // a message still waits for the service's ack
	Recorded      bool      // an acked message has a record
	Open          bool      // one of those records will change: its event is held, or is a dead letter
	Newest        time.Time // when the latest of those records was written; zero if none tells that
}

// Run is a range of adjacent blocks, which one scan of the stream can read.
type Run struct{ First, Last Block }

// runLength bounds a run. A scan reads forwards, so a longer run would put off its newest blocks.
const runLength = 200

// Runs groups blocks into runs, the newest run first. The blocks may repeat, and have any order. Runs keeps only the
// newest ones, up to limit.
func Runs(blocks []Block, limit int) (runs []Run) {
	blocks = slices.Compact(slices.Sorted(slices.Values(blocks)))
	blocks = blocks[max(0, len(blocks)-limit):]
	for _, b := range slices.Backward(blocks) {
		if n := len(runs) - 1; n >= 0 && runs[n].canBeginWith(b) {
			runs[n].First = b
			continue
		}
		runs = append(runs, Run{First: b, Last: b})
	}
	return runs
}

func (r Run) canBeginWith(b Block) bool { return b+1 == r.First && r.Last-b < runLength }
