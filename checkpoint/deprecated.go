package checkpoint

import "github.com/jackc/pglogrepl"

// Window is the former name of [Watermark].
//
// Deprecated: Use Watermark.
type Window = Watermark

// Open reports whether a transaction has begun and not ended.
//
// Deprecated: Keepalive checks that itself.
func (w *Watermark) Open() bool { return w.open }

// Raise lifts Low to a confirmed LSN that became known after the session began.
//
// Deprecated: Pass that LSN to New.
func (w *Watermark) Raise(confirmed pglogrepl.LSN) { w.low = max(w.low, confirmed) }
