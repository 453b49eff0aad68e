package pump

import (
	"errors"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/replication"
	"github.com/relay/relay/slot"
)

// The versions of pgoutput's protocol.
const (
	protocolCommitted = 1 // PostgreSQL buffers each transaction until its commit
	protocolStreaming = 2 // it sends a large one while it is in progress
)

// fallback is the time for which a relay that is configured for streaming reads with protocol 1.
type fallback struct {
	until time.Time // the earliest return
	// past is the LSN that the slot's restart_lsn must reach before the return. It is the end of the WAL when the
	// fallback began, or when PostgreSQL last spilled a transaction; 0: no inspection has shown it yet.
	past    pglogrepl.LSN
	spilled int64 // the slot's spill_bytes at that time
}

// protocol returns the version for the next session.
func (p *Pump) protocol() int {
	if p.cfg.Streaming && p.fallback == nil {
		return protocolStreaming
	}
	return protocolCommitted
}

// fallBack makes the next session use protocol 1, which gets each transaction after its commit. why is for the log.
func (p *Pump) fallBack(why ...any) {
	p.fallback = &fallback{until: time.Now().Add(p.cfg.StreamAgainAfter)}
	p.log.Info("reconnecting without streaming",
		append(why, "protocol", p.protocol(), "for_at_least", p.cfg.StreamAgainAfter)...)
}

// sessionFailed takes an error with which a session has ended. After an internal error of the server, another streaming
// session could fail at the same place for ever.
func (p *Pump) sessionFailed(err error) {
	if errors.Is(err, replication.ErrInternal) && p.protocol() == protocolStreaming {
		p.fallBack("reason", err)
	}
}

// streamAgain returns to streaming (protocol 2) after a fallback to protocol 1, by a drain and a new session. It waits
// until the fallback is over, and for a moment when the new session has nothing to read again. It does nothing while
// the relay drains already, or the last check of the catalog has failed.
func (l *leader) streamAgain(now time.Time) {
	if l.fallback == nil || l.drains() || l.checkErr != nil {
		return
	}
	if l.fallback.over(l.catalogue, now) && l.nothingToReread() {
		l.fallback = nil
		l.log.Info("reconnecting with streaming", "protocol", l.protocol())
		l.reconnect(now)
	}
}

// observe updates f.past from an inspection. That is the LSN which the slot's restart_lsn must reach before the relay
// returns to streaming, so that no large transaction is decoded again. The first inspection sets it to the end of the
// WAL. So does each one that shows other spill_bytes: under protocol 1 PostgreSQL spills each large transaction to
// disk, so one may still be open. f is nil if the relay has not fallen back.
func (f *fallback) observe(state slot.State) {
	if f == nil || state.Slot == nil || state.FlushLSN == nil {
		return
	}
	var spilled int64
	if state.Slot.SpilledBytes != nil {
		spilled = *state.Slot.SpilledBytes
	}
	if f.past == 0 || spilled != f.spilled {
		f.past = *state.FlushLSN
		f.spilled = spilled
	}
	f.past = min(f.past, *state.FlushLSN) // a failover can lose WAL
}

// over reports whether the time has passed, and a new session would read neither the cause of the fallback nor a large
// transaction again. A walsender begins at restart_lsn, which passes a position only when all transactions that were
// open there have ended and are confirmed.
func (f *fallback) over(state slot.State, now time.Time) bool {
	known := f.past != 0 && state.Slot != nil && state.Slot.RestartLSN != nil
	return known && *state.Slot.RestartLSN >= f.past && !now.Before(f.until)
}

// nothingToReread reports whether a new session would delay no event: it would decode all unconfirmed WAL again.
func (l *leader) nothingToReread() bool {
	delivered := l.watermark.Settled() && l.session.Transaction() == 0
	walsenderKeepsUp := l.caughtUp && l.overdue().at.IsZero()
	return delivered && walsenderKeepsUp
}
