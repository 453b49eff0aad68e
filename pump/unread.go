package pump

import (
	"slices"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/slot"
)

// unread dates the flushed WAL that has not been read. An empty window does not mean that no event waits: a walsender
// keeps the session alive while it waits for a standby, or decodes the WAL of other tables.
type unread struct {
	ends    []walEnd  // the samples that no session has read up to yet, ascending
	sampled time.Time // when the last sample was taken
}

// walEnd is the end of the flushed WAL at a check of the catalog.
type walEnd struct {
	lsn pglogrepl.LSN
	at  time.Time
}

const (
	maxEnds    = 1024    // bounds the memory of unread.ends
	walPage    = 8192    // PostgreSQL's default size of a WAL page
	longRecord = 1 << 20 // the allowance for a record of which only the beginning is flushed
)

// sample adds the present end of the flushed WAL, with the time, to u.ends. That ascending list tells since when the
// WAL that no session has read yet has been there.
func (u *unread) sample(end pglogrepl.LSN, now time.Time) {
	u.sampled = now
	u.ends = slices.DeleteFunc(u.ends, func(e walEnd) bool { return e.lsn > end }) // lost in a failover
	if len(u.ends) == maxEnds {
		u.halve()
	}
	end = readableEnd(end)
	if n := len(u.ends); n == 0 || u.ends[n-1].lsn < end {
		u.ends = append(u.ends, walEnd{end, now})
	}
}

// halve keeps every second one of maxEnds samples.
func (u *unread) halve() {
	for i := range maxEnds / 2 {
		u.ends[i] = u.ends[2*i]
	}
	u.ends = u.ends[:maxEnds/2]
}

// readableEnd moves an end of the flushed WAL at a page boundary back by longRecord, though not below 0. The WAL writer
// flushes whole pages, so such an end can lie inside a record, which nobody can read yet.
func readableEnd(flushed pglogrepl.LSN) pglogrepl.LSN {
	if flushed%walPage == 0 {
		return flushed - min(flushed, longRecord)
	}
	return flushed
}

// read notes that all WAL up to lsn was read.
func (u *unread) read(lsn pglogrepl.LSN) {
	for len(u.ends) > 0 && u.ends[0].lsn <= lsn {
		u.ends = u.ends[1:]
	}
}

// overdue returns the oldest end that a later sample found unread, or zero. The latest one may simply be on its way.
func (u *unread) overdue() walEnd {
	if len(u.ends) == 0 || !u.ends[0].at.Before(u.sampled) {
		return walEnd{}
	}
	return u.ends[0]
}

// reached notes that the server has sent everything up to lsn.
func (l *leader) reached(lsn pglogrepl.LSN) { l.readTo = max(l.readTo, lsn) }

// overdue returns the oldest end of the WAL that this session should have read, or zero.
func (l *leader) overdue() walEnd {
	l.unread.read(l.readTo)
	return l.unread.overdue()
}

// slowAfter is how far a walsender may fall behind for no known reason before the log says so.
const slowAfter = time.Minute

// watchWalsender samples the end of the WAL from an inspection, and logs when the walsender falls behind or catches up.
func (l *leader) watchWalsender(state slot.State, now time.Time) {
	// A row of an unknown table brings the next check forward. A sample so soon after the last would make WAL count as
	// overdue that is merely on its way.
	tooSoon := now.Sub(l.unread.sampled) < checkEvery/2
	if state.FlushLSN == nil || tooSoon {
		return
	}
	l.unread.sample(*state.FlushLSN, now)
	l.logWalsenderLag(state, now)
}

// logWalsenderLag logs when the walsender falls behind or catches up. It is behind if it has not yet sent the WAL up to
// an earlier sample. Each cause is logged once, and kept in l.behind. A standby that holds the walsender back is a
// known cause, and replaces an unknown one.
func (l *leader) logWalsenderLag(state slot.State, now time.Time) {
	switch due := l.overdue(); {
	case due.at.IsZero():
		if l.behind != "" {
			l.behind = ""
			l.log.Info("the walsender has caught up")
		}
	case l.behind != finding.StandbySlotsBlocking && state.HeldBackBy(due.lsn) != "":
		f := state.JudgeStandbySlots(due.lsn)[0]
		l.behind = f.Code
		l.log.Warn("PostgreSQL waits for a standby", "code", f.Code, "reason", f.Text, "fix", f.Fix)
	case l.behind == "" && l.watermark.Settled() && now.Sub(due.at) >= slowAfter:
		l.behind = finding.NoProgress
		l.log.Warn("the walsender is behind: events may be waiting in the WAL", "code", l.behind, "since", due.at,
			"walsender_pid", l.holder.pid,
			"fix", "pg_stat_activity shows whether it waits for a lock, or decodes a large transaction")
	}
}
