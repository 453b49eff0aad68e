package reconcile

import (
	"cmp"
	"context"
	"errors"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/evidence/history"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/stream"
)

// This file collects what is known about the transactions of the slot's messages.

// follow notes the next message of the slot, and reports whether it is out of order. A position also steps back after a
// restore, which StepBack recognizes by the later commit time; such a message is in order.
func (e *Evidence) follow(m stream.Message) (outOfOrder bool) {
	stepsBack := m.Origin == e.Newest.Origin && m.Position.Compare(e.Newest.Position) < 0
	if stepsBack && !e.timelines.StepBack(m.Sequence, m.Position.CommitLSN, m.CommittedAt.Sub(e.Newest.CommittedAt)) {
		return true
	}
	e.Newest = m
	return false
}

// readForks reads the server's timeline history on a replication connection, and adds its forks to c.timelines. It does
// nothing if the server was never promoted, or if the role lacks REPLICATION. Rollbacks then show only where positions
// go back.
func (c *Comparison) readForks(ctx context.Context) error {
	timeline, promoted := history.Promoted(c.State.Timeline)
	if !promoted || !c.State.CanReplicate {
		return nil
	}
	config := c.ledger.Conn.Config()
	if config.Connect2Options != nil { // a caller of retention.Prune may have used pgx.Connect2, which cannot replicate
		return nil
	}
	config.RuntimeParams["replication"] = "database"
	config.AfterConnect = nil // no setting affects a replication command
	conn, err := pgconn.ConnectConfig(ctx, &config.Config)
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // the answer is in
	file, err := pglogrepl.TimelineHistory(ctx, conn, timeline)
	// After an error the file is empty, and adds no fork.
	c.timelines.AddForks(string(file.Content), c.begin.Timeline, c.streamBefore.LastSeq+1)
	return err
}

// survey is called for each group before the final verdicts, which also depend on the messages of other ids. It passes
// the messages of this slot's relay to e.timelines, which learns where the forks lie in the stream, and to e.pruning,
// which learns how far retention has deleted rows. It also sets e.afterHoles.
func (e *Evidence) survey(g group) error {
	for _, p := range g.proofs {
		if !p.own {
			continue
		}
		m := history.Message{Sequence: p.Sequence, LSN: p.lsn, Committed: p.Committed, Known: e.knows(&g, &p)}
		if g.row != nil {
			m.HasRow = true
			m.Created = g.row.Created
			// afterHoles becomes the oldest transaction among the rows whose messages follow the last hole.
			if p.Sequence > e.lastHole && (e.afterHoles == 0 || e.Rows.Older(g.row.Xmin, e.afterHoles)) {
				e.afterHoles = g.row.Xmin
			}
		}
		e.timelines.Add(m)
		e.pruning.Add(m)
	}
	return nil
}

// knows reports whether the database shows a message's transaction as committed. Without receipts that takes a row
// whose id is random: a sequence, or an application that derives its UUIDs, issues an id again.
//
// The messages that precede the slot which relay created last need neither: they were read from this database's table,
// and have the position just before that slot's start.
func (e *Evidence) knows(g *group, message *proof) bool {
	if message.Repair && message.lsn+1 == pglogrepl.LSN(e.begin.Start) {
		return true
	}
	if e.expectsReceipt(message) {
		return g.hasReceiptAt(message)
	}
	return g.hasReceiptAt(message) || e.Rows.RandomID(g.row)
}

// transactionOf returns the facts about the transaction of a message.
func (e *Evidence) transactionOf(g *group, message *proof) verdict.Transaction {
	place := e.timelines.Place(message.Sequence, message.lsn)
	beforeStart := message.Committed < e.State.Started.UnixMicro()
	// A commit from before this server's start that lies beyond the end of its WAL is not of this server's history.
	beyondWAL := beforeStart && message.lsn > e.Rows.End
	t := verdict.Transaction{
		Recorded: g.has(verdict.Receipt) || g.has(verdict.Backlog), Accounted: e.needsNoReceipt(message.Sequence),
		Expected: e.expectsReceipt(message), Disturbed: e.disturbed(), BeforeStart: beforeStart,
		BeforeFork: place.BeforeFork, Forked: place.Forked, AmongRows: place.AmongRows,
		Overwritten: place.Overwritten || beyondWAL,
		SinceSlot:   e.begin.Start != 0 && message.lsn >= pglogrepl.LSN(e.begin.Start),
	}
	if r := g.row; r != nil {
		t.HasRow = true
		t.Undated = r.Created == 0
		t.Zoneless = e.Rows.Tables[r.Source].Zoneless
		t.RandomID = e.Rows.RandomID(r)
	}
	return t
}

// expectsReceipt reports whether a leader was writing receipts when a message was stored.
func (e *Evidence) expectsReceipt(message *proof) bool {
	return e.HasLedger() && message.Sequence > e.header.UnrecordedThrough
}

// needsNoReceipt reports whether the absence of a receipt for a message says nothing: an earlier comparison has seen
// the message, or relay itself has deleted the receipts up to there.
func (e *Evidence) needsNoReceipt(sequence uint64) bool {
	return e.accounted.Has(sequence) || sequence <= e.header.ForgottenThrough
}

// outcomeOf classifies the transaction of a message.
func (e *Evidence) outcomeOf(g *group, message *proof) verdict.Outcome {
	t := e.transactionOf(g, message)
	t.Expected = t.Expected && len(e.baselines) > 0 // a ledger that was erased has lost receipts in another way
	return t.Outcome()
}

// ofLineage tells the slot's messages from those of an unrelated cluster that shares the stream and the slot's name.
func (c *Comparison) ofLineage(m *stream.Message) bool {
	return m.Of(c.Slot.Slot) && (c.fromThisCluster(m) || m.Origin.System == c.begin.Identity.System)
}

// fromThisCluster reports whether a message has this cluster's system identifier. If that is not known, every message
// counts.
func (c *Comparison) fromThisCluster(m *stream.Message) bool {
	return m.Origin.System == cmp.Or(c.State.SystemID, m.Origin.System)
}

// commitLSN returns the place of a message's commit in this cluster's WAL, 0 if it has none there.
func (c *Comparison) commitLSN(m *stream.Message) pglogrepl.LSN {
	if m.Origin.Repair() || !c.fromThisCluster(m) {
		return 0
	}
	return m.Position.CommitLSN
}

// lastOfLineage returns the newest message under relay's subjects, the zero Message unless that is the slot's.
func (c *Comparison) lastOfLineage(ctx context.Context) (stream.Message, error) {
	reader := c.Reader()
	if own, err := stream.Pattern(c.Subject.String()); err == nil && !c.Observed.SubjectTransform {
		reader.Subjects = own
	}
	m, err := reader.Last(ctx)
	if errors.Is(err, stream.ErrNoMessage) || err == nil && !c.ofLineage(&m) {
		return stream.Message{}, nil
	}
	return m, err
}
