package reconcile

import (
	"context"
	"slices"
	"strings"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// This file finds out whether relay's predecessor, such as a polling job, has gone on publishing since the slot was
// created.

// recentMessages bounds the search by content, which takes a request for each message.
const recentMessages = 100

// PublishedByPredecessor returns the sequence of another publisher's message whose event the slot has yet to deliver.
// It returns 0 if it sees none, or if a relay has led. unsent is the operator's SQL condition for the rows that the
// predecessor has left; it may be empty.
func (c *Comparison) PublishedByPredecessor(ctx context.Context, unsent string) (sequence uint64, err error) {
	if !c.awaitsFirstLeader() || c.backlog.Len() == 0 || c.messagesRead == 0 {
		return 0, nil
	}
	sequence, err = c.findPredecessor(ctx, unsent)
	if goneOrDenied(err) {
		return 0, nil // no evidence
	}
	return sequence, err
}

// findPredecessor returns the sequence of another publisher's message for an event that the slot has yet to deliver, 0
// if it finds none. It tries three searches in turn: for a message that the rules take for a pending row's event, for
// one with the id of a pending event whose row is gone, and for one with the content of a pending row. The third needs
// unsent, the operator's SQL condition for the rows that the predecessor has left.
func (c *Comparison) findPredecessor(ctx context.Context, unsent string) (sequence uint64, err error) {
	pending := extsort.New(rowset.ByLocation, c.Background)
	defer pending.Close()
	var withoutRow []uint64
	err = c.each(ctx, func(v Verdict, d *rowEvidence) {
		switch {
		case !d.has(verdict.Backlog):
		case v.Kind == verdict.Stored && v.by.Foreign: // the rules have told it from another event with the same id
			sequence = max(sequence, v.Sequence())
		case v.Kind == verdict.Pending:
			pending.Add(v.Row)
		}
	}, func(proofs []proof) {
		g := group{proofs: proofs}
		foreign := slices.IndexFunc(proofs, func(p proof) bool { return p.Foreign })
		if foreign >= 0 && g.has(verdict.Backlog) && len(withoutRow) < recentMessages {
			withoutRow = append(withoutRow, proofs[foreign].Sequence)
		}
	})
	if err != nil || sequence != 0 {
		return sequence, err
	}
	sequence, err = c.firstOnOwnSubjects(ctx, withoutRow)
	if err != nil || sequence != 0 || unsent == "" {
		return sequence, err
	}
	return c.findByContent(ctx, pending, unsent)
}

// awaitsFirstLeader reports whether the slot is where it began, and neither the stream nor the ledger has a trace of a
// leader.
func (e *Evidence) awaitsFirstLeader() bool {
	if e.SlotGone || e.State.Slot.ConfirmedFlushLSN == nil {
		return false
	}
	advanced := e.recorded && *e.State.Slot.ConfirmedFlushLSN > pglogrepl.LSN(e.begin.LSN)
	return !advanced && e.firstOwn.IsZero() && e.header.UnrecordedThrough == ledger.Unrecorded
}

// firstOnOwnSubjects returns the first of the sequences whose message is under relay's subject prefix, 0 if there is
// none. It is for a job that deletes what it has published. Without the row, only the subject tells its message from
// that of another outbox with the same numbers for ids.
func (c *Comparison) firstOnOwnSubjects(ctx context.Context, sequences []uint64) (uint64, error) {
	for _, sequence := range sequences {
		m, err := c.Reader().At(ctx, sequence)
		if err != nil || strings.HasPrefix(m.Subject, c.Subject.Prefix()) {
			return m.Sequence, err
		}
	}
	return 0, nil
}

// findByContent returns the sequence of a recent foreign message with the subject and payload of a pending row, 0 if
// there is none. It is for a job that does not send the rows' ids. Two publishers can send the same content, so the row
// must also be marked as sent.
func (c *Comparison) findByContent(
	ctx context.Context, pending *extsort.Sorter[rowset.Row], unsent string,
) (sequence uint64, err error) {
	recent, err := c.recentContents(ctx)
	if err != nil || len(recent) == 0 {
		return 0, err
	}
	sent := "(" + unsent + "\n) IS NOT TRUE" // the line break ends an SQL comment in unsent
	err = pending.Batches(rowset.FetchRows, func(rows []rowset.Row) error {
		if sequence != 0 {
			return nil
		}
		return c.Rows.FetchWhere(ctx, rows, sent, func(_ int, _ rowset.Order, ev *outbox.Event) error {
			sequence = max(sequence, recent[digestOf(ev.Subject, ev.Payload)])
			return nil
		})
	})
	return sequence, err
}

// recentContents reads the newest messages on relay's subjects. It returns the sequences of those that others have
// stored since the slot began, by the digest of their subject and payload.
func (c *Comparison) recentContents(ctx context.Context) (map[digest]uint64, error) {
	reader := c.Reader()
	reader.Bodies = true
	if own, err := stream.Pattern(c.Subject.String()); err == nil {
		reader.Subjects = own
	}
	last, err := reader.Last(ctx)
	if err != nil {
		return nil, err
	}
	recent := map[digest]uint64{}
	// This is the first of the last recentMessages sequences, and at least 1.
	first := last.Sequence - min(last.Sequence, recentMessages) + 1
	err = reader.Scan(ctx, first, last.Sequence, func(m stream.Message) bool {
		if !m.FromRelay() && m.StoredAt.After(c.begin.At) {
			recent[digestOf(m.Subject, m.Payload)] = m.Sequence
		}
		return true
	})
	return recent, err
}
