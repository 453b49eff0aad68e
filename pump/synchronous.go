package pump

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/slot"
)

// commitGate keeps confirmations behind every COMMIT that still waits for a synchronous standby.
//
// The flush position that advances the slot also releases those commits as soon as synchronous_standby_names matches
// the walsender, and Patroni sets it to * when the last standby is gone. Checking the setting first would race with
// that change. So wherever the setting is in use, relay confirms only what would be harmless if it did count.
type commitGate struct {
	open pglogrepl.LSN // no commit up to here waits for a standby

	held    pglogrepl.LSN // the next LSN to open, which it does when none of writers runs any more
	writers []uint32      // the transactions that were running at the first poll after held was read

	poll   *task[slot.Commits] // nil if none runs
	conn   pollConn
	pollAt time.Time     // the earliest start of the next poll
	asking pglogrepl.LSN // the watermark when the running poll began
	asked  pglogrepl.LSN // the same for the last poll that has ended
}

// commitPace is the least time between two polls. There are none while the gate holds nothing back.
const commitPace = 500 * time.Millisecond

// observe advances g.open, the LSN up to which no commit waits for a synchronous standby, by the result of a poll. lsn
// is the watermark from before that poll began.
//
// The gate opens up to the position that the standbys have flushed. But that can be hidden from relay's role, and
// commits with synchronous_commit = local go on without any standby. So it also opens by transaction ids, since a
// commit that waits still has its id: g.held opens once g.writers, the transactions that ran at its poll, have all
// ended.
func (g *commitGate) observe(lsn pglogrepl.LSN, c slot.Commits) {
	g.open = max(g.open, c.Replicated)
	stillRuns := func(xid uint32) bool { return slices.Contains(c.Writers, xid) }
	heldWaits := g.held > g.open && slices.ContainsFunc(g.writers, stillRuns)
	if !heldWaits { // held opens, and lsn with the present writers takes its place
		g.open = max(g.open, g.held)
		g.held = lsn
		g.writers = c.Writers
	}
	if len(g.writers) == 0 { // no transaction was running, so no commit up to lsn can wait
		g.open = max(g.open, g.held)
	}
}

// replicated returns how much of low the gate lets pass.
func (l *leader) replicated(low pglogrepl.LSN) pglogrepl.LSN {
	if l.catalogue.Synchronous.Names == "" {
		return low
	}
	return min(low, l.commits.open)
}

// awaitsPoll reports whether the gate holds lsn back only because nobody has asked yet.
func (l *leader) awaitsPoll(lsn pglogrepl.LSN) bool {
	return l.replicated(lsn) < lsn && l.commits.asked < lsn
}

// nextPoll returns when a poll is due, zero if none is.
func (l *leader) nextPoll() time.Time {
	if low := l.watermark.Low(); l.commits.poll != nil || l.replicated(low) == low {
		return time.Time{}
	}
	return l.commits.pollAt
}

// pollCommits finds out how far commits no longer wait for a synchronous standby, since relay confirms no further. It
// applies the result of a poll that has ended, and starts the next one beside the loop when that is due. The result of
// a poll is about the watermark at its start, which g.asking keeps.
func (l *leader) pollCommits(work context.Context, now time.Time) {
	g := &l.commits
	if g.poll != nil && g.poll.ended() {
		l.commitsPolled(now)
	}
	if g.poll == nil {
		g.conn.closeIfIdle(work, now)
	}
	if at := l.nextPoll(); at.IsZero() || now.Before(at) {
		return
	}
	g.asking = l.watermark.Low()
	g.pollAt = now.Add(commitPace)
	g.poll = startTask(work, l.wake, func(ctx context.Context) (c slot.Commits, err error) {
		err = g.conn.ask(ctx, l.Pump, func(ctx context.Context, conn *pgx.Conn) error {
			c, err = slot.InspectCommits(ctx, conn, l.cfg.Slot.Slot)
			return err
		})
		return c, err
	})
}

// commitsPolled passes the result of an ended poll of the synchronous standbys to the commit gate, with the watermark
// at the poll's start. If the poll has failed, or does not come from the server on which this session holds the slot,
// it only puts off the next one.
func (l *leader) commitsPolled(now time.Time) {
	g := &l.commits
	poll := g.poll
	g.poll = nil
	g.asked = g.asking
	ownServer := poll.value.Where == l.holder.where && poll.value.HolderPID == l.holder.pid
	if poll.err != nil || !ownServer {
		// The check of the catalog meets the same failure, or the other server, and reports it.
		l.log.Debug("the standbys' positions could not be read", "err", poll.err)
		g.pollAt = now.Add(checkEvery / 2)
		return
	}
	g.observe(g.asked, poll.value)
}
