// Package checkpoint (which applications need not import) decides which LSN may be confirmed to PostgreSQL, and so what
// PostgreSQL may forget. [github.com/relay/relay/pipeline] runs relay in a Go program.
//
// A confirmed LSN promises that every event before it is stored. So one place computes it, without IO, clock or lock. A
// Watermark is told what the replication stream brings (Begin, Event, Commit, Keepalive) and how many events are
// stored, and returns the highest LSN that may be confirmed. A Delay holds that LSN back for a time, for a broker that
// can lose what it has acked.
package checkpoint
