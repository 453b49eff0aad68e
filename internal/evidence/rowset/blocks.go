package rowset

// recentBlocks is the number of blocks that are taken to be cached still: 32 MiB.
const recentBlocks = 4096

// blockCounter counts the blocks that are read for rows in any order. Each of an application's connections fills a
// block of its own, so an index on created_at keeps returning to a few blocks, and such a return costs no read.
type blockCounter struct {
	count  int64
	recent map[[2]uint32]struct{} // the blocks that count as cached, by heap and block; emptied when it is full
}

// add counts the block of a row, unless that is among the recent blocks, which are taken to be cached still. When those
// reach recentBlocks, it forgets them all.
func (c *blockCounter) add(r Row) {
	block := [2]uint32{r.Heap, r.Block}
	if _, has := c.recent[block]; has {
		return
	}
	if c.recent == nil || len(c.recent) == recentBlocks {
		c.recent = map[[2]uint32]struct{}{}
	}
	c.recent[block] = struct{}{}
	c.count++
}

// EstimateRows returns the rows of tables whose Heaps are known, as the planner would: their present size times the
// density that ANALYZE or VACUUM last saw. It returns 0 without such statistics.
func EstimateRows(tables []Table) uint64 {
	var blocks, countedBlocks int64
	var countedRows float64
	for _, t := range tables {
		for _, h := range t.Heaps {
			blocks += h.Blocks
			countedBlocks += h.countedBlocks
			countedRows += h.countedRows
		}
	}
	if countedBlocks == 0 {
		return 0
	}
	return uint64(countedRows / float64(countedBlocks) * float64(blocks))
}
