package reconcile

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/stream"
)

// addition is an entry that the ledger lacks.
type addition struct {
	ledger.Entry
	stream  ledger.StreamID
	created int64
}

func byPlace(a, b addition) int {
	return cmp.Or(
		cmp.Compare(a.stream, b.stream),
		cmp.Compare(a.Sequence, b.Sequence),
		cmp.Compare(a.created, b.created),
	)
}

// fits reports whether a chunk can take the entry. A chunk is about one stream, and has either only receipts or none.
func (a *addition) fits(chunk *ledger.Chunk) bool {
	isReceipt := a.Kind == ledger.Receipt
	return a.stream == chunk.Stream && isReceipt == chunk.Acked && chunk.Len() < ledger.ChunkEntries
}

// WriteLedger counts the verdicts, and appends what the comparison has learned to the ledger.
//
// Every comparison records facts about the stream: the receipts of messages that it has read, and the messages that
// were removed. Only one that has seen every row in one snapshot records other verdicts, and closes the holes.
func (c *Comparison) WriteLedger(ctx context.Context) (tally Tally, err error) {
	return c.writeLedger(ctx, c.Selection.Consistent() && c.Complete())
}

// WriteLedgerTail is WriteLedger for a comparison beyond a horizon in which no row is pending. It notes the unknown
// rows and closes the holes, since no row behind the horizon can have been stored after it. On the short path there are
// no holes, and the comparison has the rows of all messages.
func (c *Comparison) WriteLedgerTail(ctx context.Context) error {
	_, err := c.writeLedger(ctx, false)
	if err != nil {
		return err
	}
	return c.Account(ctx, c.Unaccounted(ledger.Range{First: 1, Last: c.bound}))
}

// Account records that no row's event is stored in a range without an entry.
func (c *Comparison) Account(ctx context.Context, r ledger.Range) error {
	if r.Empty() || !c.HasLedger() {
		return nil
	}
	c.accounted.Add(r)
	return c.ledger.Write(ctx, ledger.Chunk{Stream: c.streamID(), Range: r})
}

// writeLedger judges every row, and writes the entries that the ledger lacks. It returns the tally, with what has
// become of the parked ids, and leaves in c.needed the segments that rows need. final means that the comparison has
// seen every row in one snapshot, and so may also close the holes.
func (c *Comparison) writeLedger(ctx context.Context, final bool) (Tally, error) {
	found := c.newCollector(final)
	defer found.additions.Close()
	c.needed = make([]ledger.Need, len(c.index))
	if err := c.each(ctx, found.addRow, found.addWithoutRow); err != nil {
		return found.tally, err
	}
	tally := found.tally
	if c.Complete() && c.State.Publication != nil {
		tally.Lost, tally.Resolved = c.sortOutParked(found.parkedLost, found.parkedOpen)
	}
	if !c.HasLedger() {
		return tally, nil
	}
	// Pre-existing rows may be among the pending ones, which get no entry as such, so the baseline cannot be completed.
	undecided := c.Late && tally.Counts[verdict.Pending] > 0 && c.LacksBaseline()
	// The entries come before what depends on them, so a crash in between leaves holes.
	if err := c.write(ctx, found.additions, found.unrepaired); err != nil {
		return tally, recordingError(err)
	}
	if !final || undecided {
		return tally, nil
	}
	return tally, recordingError(c.closeHoles(ctx, found.oldestOwed))
}

// collector gathers what writeLedger needs from the verdicts.
type collector struct {
	c     *Comparison
	scope verdict.Scope

	tally      Tally
	additions  *extsort.Sorter[addition] // the entries that the ledger lacks
	parkedLost map[stream.Key]string     // the parked ids for which neither a row nor a delivery has turned up
	parkedOpen map[string]bool           // for each parked id with a row, whether such a row is not settled
	unrepaired bool                      // see ledger.Header.Unrepaired
	oldestOwed int64                     // the earliest created_at of a row that relay has yet to deliver
}

// newCollector returns an empty collector. The caller closes its additions.
func (c *Comparison) newCollector(final bool) *collector {
	return &collector{
		c:          c,
		scope:      verdict.Scope{Final: final, BeyondHorizon: c.Selection.BeyondHorizon()},
		additions:  extsort.New(byPlace, c.Background),
		parkedLost: maps.Clone(c.parked),
		parkedOpen: map[string]bool{},
		oldestOwed: c.Rows.Now.UnixMicro(),
	}
}

// addRow takes a row's verdict, and notes in the comparison which segments the row needs.
func (found *collector) addRow(v Verdict, d *rowEvidence) {
	c := found.c
	found.tally.Add(v)
	if id, parked := c.parked[v.Key]; parked {
		delete(found.parkedLost, v.Key)
		found.parkedOpen[id] = found.parkedOpen[id] || !v.Kind.Settled()
	}
	if found.scope.NeedsEntry(v.Kind, v.by, c.entriesOf(d, v.by), &c.past) {
		found.additions.Add(additionOf(v))
	}
	found.unrepaired = found.unrepaired || !v.Kind.Settled() && d.saysRemoved()
	c.noteNeed(d)
	if v.owed() && v.Created != 0 {
		found.oldestOwed = min(found.oldestOwed, v.Created)
	}
}

// addWithoutRow takes the evidence about an id without a row. A parked event that was stored or abandoned is not lost.
func (found *collector) addWithoutRow(proofs []proof) {
	for _, p := range proofs {
		if p.Source == verdict.Receipt || p.Says == verdict.Stored || p.Says == verdict.Accepted {
			delete(found.parkedLost, p.Key)
		}
	}
}

// recordingError adds context to an error of writing the ledger. It returns nil if there is no error, or if the state
// is not available.
func recordingError(err error) error {
	if optional(err) == nil {
		return nil
	}
	return fmt.Errorf("record the comparison: %w", err)
}

// saysRemoved reports whether any evidence says that a message with the row's id was removed.
func (d *rowEvidence) saysRemoved() bool {
	return slices.ContainsFunc(d.evidence, func(e verdict.Evidence) bool { return e.Says == verdict.Removed })
}

// sortOutParked returns the parked ids that are lost, and those that are resolved. An id is lost if it is in noTrace,
// which has those with neither a row nor a delivery. Any other is resolved unless it is open: it has a row that is not
// settled. Only the ids that were parked before the rows were read count, since the rows of later ones may not be among
// them.
func (e *Evidence) sortOutParked(noTrace map[stream.Key]string, open map[string]bool) (lost, resolved []string) {
	gone := slices.Sorted(maps.Values(noTrace))
	for _, id := range e.State.Publication.Mark().Parked {
		if _, is := slices.BinarySearch(gone, id); is {
			lost = append(lost, id)
		} else if !open[id] {
			resolved = append(resolved, id)
		}
	}
	return lost, resolved
}

// entriesOf returns which notes the ledger has on a row, and whether it has a usable receipt for the sequence of by,
// the evidence that has decided.
func (e *Evidence) entriesOf(d *rowEvidence, by verdict.Evidence) (has verdict.Entries) {
	var stands, valid bool // among the receipts for the sequence of by: one is not contradicted; one is not lost
	for i := range d.proofs {
		switch p := &d.proofs[i]; {
		case p.Source == verdict.Note:
			has.Notes[p.Says] = true
		case p.Source == verdict.Receipt && p.Stream == by.Stream && p.Sequence == by.Sequence:
			// d.evidence[i] is the proof after verdict.Prepare, which gives a contradicted receipt another Source.
			stands = stands || d.evidence[i].Source == verdict.Receipt
			valid = valid || !e.header.History(p.stream()).Lost(p.Chunk, p.Sequence)
		}
	}
	has.Receipt = stands && valid
	return has
}

// additionOf returns the ledger entry that records a verdict, so that a later comparison reaches it again. An entry
// that names no event has the row's created_at in place of a commit time, and that of a row in doubt has only its id.
func additionOf(v Verdict) addition {
	a := addition{stream: ledger.StreamID(v.by.Stream), created: v.Created, Entry: ledger.Entry{
		Key: v.Key, Kind: ledger.KindOf(v.Kind), Sequence: v.by.Sequence,
		Committed: v.by.Committed, Content: v.by.Content,
	}}
	switch v.Kind {
	case verdict.Stored:
		a.Stamp = v.Stamp
	case verdict.Accepted, verdict.Presumed, verdict.Earlier:
		a.Committed = v.Created
	case verdict.Unknown, verdict.Pending:
		a.stream = 0
		a.Entry = ledger.Entry{Key: v.Key, Kind: ledger.Unknown}
	default:
	}
	return a
}

// write stores in the header what the comparison has found: the stream's state and losses, and a rollback. It then
// appends the entries. unrepaired means that an unsettled row depends on a removed message. Any comparison can set the
// header's Unrepaired, but only a complete one can clear it.
func (c *Comparison) write(ctx context.Context, additions *extsort.Sorter[addition], unrepaired bool) error {
	err := Update(ctx, c.ledger, c.Slot, c.State.State, func(h *ledger.Header) error {
		// The audit, which compares in the background, stores later observations of its own. So its comparison stores
		// one only together with a loss.
		storesObservation := !c.Background || len(c.losses.Losses) > 0
		if c.nc != nil && storesObservation {
			c.losses.Observed = c.Observed
			c.losses.applyTo(h)
		}
		if err := c.noteRollback(ctx, h); err != nil {
			return err
		}
		// Both headers now have the losses that were stored when the comparison began, and those that it has found. If
		// another process has stored a loss since, the verdicts do not reflect it, and cannot clear Unrepaired.
		sameLosses := slices.Equal(h.History(c.streamID()).Losses, c.header.History(c.streamID()).Losses)
		if unrepaired || c.Complete() && sameLosses {
			h.Unrepaired = unrepaired
		}
		return nil
	})
	c.losses.Losses = nil
	if err != nil {
		return err
	}
	return c.appendEntries(ctx, additions)
}

// appendEntries writes the entries in chunks, each in a transaction of its own.
func (c *Comparison) appendEntries(ctx context.Context, additions *extsort.Sorter[addition]) error {
	sorted := additions.Sorted()
	for a := sorted.Peek(); a != nil; {
		// A chunk of receipts accounts for their sequences, as a publisher's does. Any other accounts for none.
		chunk := ledger.Chunk{Stream: a.stream, Acked: a.Kind == ledger.Receipt}
		for ; a != nil && a.fits(&chunk); a = sorted.Peek() {
			chunk.Add(a.Entry, a.created)
			if chunk.Acked {
				chunk.Range = chunk.With(a.Sequence)
				c.accounted.Add(ledger.Range{First: a.Sequence, Last: a.Sequence})
			}
			sorted.Pop()
		}
		if err := c.ledger.Write(ctx, chunk); err != nil {
			return err
		}
	}
	return sorted.Err()
}

// closeHoles records that every row has the entry that it needs, so that the present holes leave no later row in doubt.
// That also ends the slot rule. oldestOwed is the earliest created_at of a row that relay has yet to deliver.
//
// It appends a chunk for each table that lacked a baseline, and one for the sequences that were unaccounted for when
// the comparison began.
func (c *Comparison) closeHoles(ctx context.Context, oldestOwed int64) error {
	var chunks []ledger.Chunk
	for i, t := range c.Rows.Tables {
		if !c.hasBaseline[i] {
			chunks = append(chunks, ledger.Chunk{Baseline: t.Table.String()})
		}
	}
	if open := c.Unaccounted(ledger.Range{First: 1, Last: c.streamBefore.LastSeq}); !open.Empty() {
		chunks = append(chunks, ledger.Chunk{Stream: c.streamID(), Range: open})
	}
	// The rows of a half detached partition have got no entries, so their times are noted as forgotten.
	unseen, err := c.unseen(ctx, oldestOwed)
	if err != nil {
		return err
	}
	return Update(ctx, c.ledger, c.Slot, c.State.State, func(h *ledger.Header) error {
		h.Forget(unseen)
		// The slot rule ends here, so the header keeps the reason why it did not apply, for later reports of unknown
		// rows.
		if h.UnrecordedThrough != 0 && c.lastHole != 0 {
			h.Doubt = c.slotDistrust
		}
		h.Inherited = false
		if h.UnrecordedThrough <= c.streamBefore.LastSeq {
			h.UnrecordedThrough = 0
		}
		return c.ledger.Append(ctx, chunks...)
	})
}

// owed reports whether relay has yet to deliver a row that would turn unknown in the unseen span. A parked row is
// missing by its own, earlier rule.
func (v Verdict) owed() bool {
	return v.Kind == verdict.Pending || v.Kind == verdict.Missing && !v.Parked
}

// unseen returns the times of the rows that get no entry because their partition is half detached while the ledger
// begins. They must be unknown if it comes back: as missing rows a repair would send them again. The role may be unable
// to read that partition, so the span has every time before the oldest row that relay still owes.
func (c *Comparison) unseen(ctx context.Context, oldestOwed int64) (ledger.Span, error) {
	if begins := c.header.UnrecordedThrough != 0 || c.LacksBaseline(); !begins {
		return ledger.Span{}, nil
	}
	if detaching, err := c.Rows.HasDetaching(ctx); !detaching || err != nil {
		return ledger.Span{}, err
	}
	return ledger.Span{From: 1, To: oldestOwed - 1}, nil
}

// Accept records that the operator abandons the events of rows, by an Accepted entry for each. Such an entry names no
// event, so it has the row's created_at in place of a commit time.
func (c *Comparison) Accept(ctx context.Context, rows *extsort.Sorter[rowset.Row]) error {
	// An empty update stores the header if there is none, and readies a restored ledger for new chunks.
	if err := Update(ctx, c.ledger, c.Slot, c.State.State, func(*ledger.Header) error { return nil }); err != nil {
		return err
	}
	return rows.Batches(ledger.ChunkEntries, func(batch []rowset.Row) error {
		var chunk ledger.Chunk
		for _, r := range batch {
			chunk.Add(ledger.Entry{Key: r.Key, Kind: ledger.Accepted, Committed: r.Created}, r.Created)
		}
		return c.ledger.Write(ctx, chunk)
	})
}

// noteNeed notes that a row needs the segments that have entries for its id.
func (c *Comparison) noteNeed(d *rowEvidence) {
	for i := range d.proofs {
		if at := c.index.Of(d.proofs[i].Chunk); at >= 0 {
			c.needed[at].Add(d.row.Created)
		}
	}
}

// ReviseSegments updates each segment of the ledger by the rows that WriteLedger has found to need it, and stores those
// that have changed. That tells the leader when a segment may expire. Call it after WriteLedger. If the comparison has
// seen every row, xmin is the oldest transaction that was running when it began to read them, and otherwise 0.
func (c *Comparison) ReviseSegments(ctx context.Context, xmin uint64) error {
	for i, s := range c.index {
		if revised := s.Revised(c.needed[i], xmin); revised != s {
			if err := c.ledger.Revise(ctx, &revised); err != nil {
				return err
			}
			c.index[i] = revised
		}
	}
	return nil
}
