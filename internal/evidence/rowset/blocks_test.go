package rowset

import "testing"

func TestBlocksAreCountedAsTheyAreRead(t *testing.T) {
	t.Parallel()
	const blocks, perBlock, writers = 10_000, 7, 100
	for name, c := range map[string]struct {
		row         func(i uint32) Row
		least, most int64
	}{
		"one writer":     {func(i uint32) Row { return Row{Block: i / perBlock} }, blocks, blocks},
		"many writers":   {func(i uint32) Row { return Row{Block: i/(writers*perBlock)*writers + i%writers} }, blocks, blocks * 1.05},
		"two partitions": {func(i uint32) Row { return Row{Heap: i % 2, Block: i / (2 * perBlock)} }, blocks, blocks * 1.05},
		"scattered rows": {func(i uint32) Row { return Row{Block: i % blocks} }, blocks * perBlock, blocks * perBlock},
	} {
		var counter blockCounter
		for i := range uint32(blocks * perBlock) {
			counter.add(c.row(i))
		}
		if counter.count < c.least || counter.count > c.most || len(counter.recent) > recentBlocks {
			t.Errorf("%s: %d blocks with %d in memory, want %d to %d", name, counter.count, len(counter.recent), c.least, c.most)
		}
	}
}

func TestRowsAreEstimatedByDensity(t *testing.T) {
	t.Parallel()
	grown, unanalyzed := Heap{Blocks: 200, countedBlocks: 100, countedRows: 700}, Heap{Blocks: 50}
	for want, heaps := range map[uint64][]Heap{1400: {grown}, 1750: {grown, unanalyzed}, 0: {unanalyzed}} {
		if got := EstimateRows([]Table{{Heaps: heaps}}); got != want {
			t.Errorf("%+v: %d rows, want %d", heaps, got, want)
		}
	}
}
