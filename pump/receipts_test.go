package pump

import (
	"math/rand/v2"
	"testing"

	"github.com/jackc/pglogrepl"
)

type counted struct{ taken, released uint64 }

func (c *counted) Progress() (taken, released uint64) { return c.taken, c.released }
func (*counted) Notify(func())                        {}

// Event n ends at LSN n, and the writer is always behind.
func TestReceiptGateFollowsTheWriter(t *testing.T) {
	t.Parallel()
	random, receipts := rand.New(rand.NewPCG(1, 0)), &counted{}
	gate := receiptGate{receipts: receipts}
	for range 1000 {
		written := receipts.released
		receipts.released = receipts.taken
		for range 1 + random.IntN(3) {
			receipts.taken += 1 + random.Uint64N(5)
			if got := uint64(gate.pass(pglogrepl.LSN(receipts.taken))); got > receipts.released || got < written {
				t.Fatalf("%d may be confirmed, want %d to %d", got, written, receipts.released)
			}
		}
	}
}
