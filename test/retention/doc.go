// Package retention tests the deletion of delivered rows. Its files begin with:
//
//	prune      relay outbox prune: which rows it deletes, and what it reads for that
//	run        relay run --retention
//	partition  how partitions are added and dropped, and what doctor says about them
//
// test/evidence also checks that prune keeps the rows of each loss there.
package retention
