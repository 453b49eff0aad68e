// Package watcher is relay inbox watch. It keeps comparing the acks of one inbox's consumers with their records, and
// reports the result as gauges and in the log. It stores nothing, and never connects to a producer's database.
//
// A round reads the inbox's small tables, and then does this for each stream:
//
//	look      read the stream's state, then the consumers' acks
//	compare   the due blocks, then a part of the sweep; package schedule chooses them, and package effects judges them
//	confirm   before a new fault counts, look again, over a new connection
//
// What a round cannot find out has no series, and the watcher says that it is blind. It never shows a guess, because
// the alert keeps the last value that it has seen.
package watcher
