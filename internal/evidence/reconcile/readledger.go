package reconcile

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/relay/relay/internal/evidence/history"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// proofOf returns an entry of a chunk as evidence. Every entry that is no receipt is a note.
func proofOf(c *ledger.Chunk, e *ledger.Entry) proof {
	p := proof{Key: e.Key, duplicate: e.Duplicate, Evidence: verdict.Evidence{
		Chunk: c.ID, Stream: int64(c.Stream), Sequence: e.Sequence, Committed: e.Committed,
		Content: e.Content, Stamp: uint32(e.Stamp), Source: verdict.Note, Says: e.Kind.Says(), Repair: e.Repair,
	}}
	if e.Kind == ledger.Receipt {
		p.Source = verdict.Receipt
	}
	return p
}

// readLedger reads what relay has recorded: the parked ids and the ledger. In between it observes the stream, whose
// last sequence becomes c.bound. If the ledger is not available, it sets c.NoLedger and succeeds.
//
// Call it after catchUp. A leader writes receipts and parked ids before it confirms, so those of all confirmed rows can
// be read by then.
func (c *Comparison) readLedger(ctx context.Context) error {
	if err := c.readParked(ctx); err != nil {
		return err
	}
	if err := c.observe(ctx); err != nil {
		return err
	}
	c.bound = c.Observed.LastSeq
	err := c.readState(ctx)
	// hasBaseline needs an element for each table also if there is no ledger, so this precedes the check of err.
	for _, t := range c.Rows.Tables {
		c.hasBaseline = append(c.hasBaseline, c.listsBaselineOf(t))
	}
	if errors.Is(err, state.ErrUnavailable) {
		c.NoLedger = err // the comparison goes on without it
		return nil
	}
	return err
}

// listsBaselineOf reports whether the ledger has the baseline of a table, under its present name or a former one.
func (c *Comparison) listsBaselineOf(t rowset.Table) bool {
	names := append(c.State.FormerNames(c.Slot, t.Catalog), t.Table.String())
	return slices.ContainsFunc(names, func(name string) bool { return slices.Contains(c.baselines, name) })
}

// readState reads what is stored in relay_state: the header, the index and the chunks. With a connection to NATS it
// also checks the receipts for losses that the header lacks.
func (c *Comparison) readState(ctx context.Context) (err error) {
	c.index = c.Selection.index
	if c.header, err = c.ledger.Header(ctx, c.State.HadLedger(c.Slot)); err != nil {
		return err
	}
	if err := c.readIndex(ctx); err != nil {
		return err
	}
	if c.nc != nil {
		search := lossSearch{ledger: c.ledger, index: c.index}
		if c.losses, err = search.run(ctx, c.nc, c.Config, &c.header); err != nil {
			return err
		}
	}
	if err := c.awaitReceipts(ctx); err != nil {
		return err
	}
	return c.readChunks(ctx)
}

// readIndex lists the segments that the selection has not brought along. The audit keeps its list current by itself.
// Retention passes its list from slice to slice, and each adds what was sealed since, so that the tail stays short.
func (c *Comparison) readIndex(ctx context.Context) (err error) {
	switch {
	case c.Selection.glance:
		c.index, err = c.ledger.Extend(ctx, c.index)
		c.Selection.index = c.index // for LookFurther
	case c.index == nil:
		c.index, err = c.ledger.Index(ctx)
	}
	return err
}

// readParked reads the ids of the parked events from the slot's record.
func (c *Comparison) readParked(ctx context.Context) error {
	c.parked = map[stream.Key]string{}
	c.reused = map[stream.Key]bool{}
	if c.State.Publication == nil {
		return nil
	}
	mark := c.State.Publication.Mark()
	if !c.SlotGone { // a leader may have parked more since
		var err error
		if mark, err = slot.ReadMark(ctx, c.ledger.Conn, c.Slot); err != nil {
			return fmt.Errorf("list the parked events: %w", err)
		}
	}
	for _, id := range mark.Parked {
		c.parked[stream.KeyOf(id)] = id
	}
	for _, id := range mark.Reused {
		c.reused[stream.KeyOf(id)] = true
	}
	return nil
}

// lastReceipt returns the receipt with the highest sequence that the comparison knows of, the zero Entry if there is
// none. It looks that up at most once in a look.
func (c *Comparison) lastReceipt(ctx context.Context) (ledger.Entry, error) {
	if c.receipt != nil {
		return *c.receipt, nil
	}
	known := ledger.Range{First: 1, Last: c.bound}
	// The search for losses began at the last receipt. That is still the last one if no leader can have added another,
	// and no loss has voided it.
	stillLast := c.SlotGone && len(c.losses.Losses) == 0
	if seen := c.losses.last; stillLast && known.Has(seen.Sequence) {
		c.receipt = &seen
		return seen, nil
	}
	if !c.HasLedger() {
		return ledger.Entry{}, nil
	}
	receipts := ledger.Receipts{Ledger: c.ledger, Index: c.index, History: c.header.History(c.streamID())}
	found, err := receipts.Last(ctx, known)
	if err != nil {
		return ledger.Entry{}, err
	}
	c.receipt = &found.Entry
	return found.Entry, nil
}

// awaitReceipts gives a busy leader up to a second to write the receipts of the newest messages. A message that leaves
// the stream before it has a receipt is a hole, which would turn missing rows into unknown ones. A first look that only
// settles rows needs no such care.
func (c *Comparison) awaitReceipts(ctx context.Context) error {
	limits := ledger.LimitsOf(c.Observed.State)
	removesAtOnce := limits.Anywhere || limits.DiscardOld
	recording := !c.SlotGone && c.header.UnrecordedThrough != ledger.Unrecorded
	onlySettles := c.firstLook && c.Selection.after == nil
	if !removesAtOnce || !recording || onlySettles {
		return nil
	}
	for began := time.Now(); time.Since(began) < time.Second; {
		through, err := c.ledger.AccountedThrough(ctx, c.index, c.streamID())
		if err != nil || through >= c.bound {
			return err
		}
		if err := servers.Pause(ctx, pollEvery); err != nil {
			return err
		}
	}
	return nil
}

// wantedChunks returns the part of the ledger to read, newest first. That is all of it, except on a first look. A first
// look reads the tail, the segments that follow the selection's sequence if it has one, and those whose created_at may
// be that of a row which was read.
func (e *Evidence) wantedChunks() []ledger.IDs {
	if !e.firstLook {
		return []ledger.IDs{ledger.Since(0)}
	}
	nearSameIDs := e.nearSameIDs()
	return e.index.Select(func(s *ledger.Segment) bool {
		if e.Selection.after != nil && s.Stream == e.streamID() && s.Last > *e.Selection.after {
			return true
		}
		if s.Undated { // its span is an estimate
			return e.Rows.Undated || s.Created.Overlaps(e.Rows.Created, history.ClockSkew.Microseconds())
		}
		return s.Created.Overlaps(e.Rows.Created, 0) || nearSameIDs(s.Created)
	})
}

// readChunks adds the entries of the wanted chunks to the proofs, and notes which sequences those chunks account for
// and which tables have a baseline.
func (c *Comparison) readChunks(ctx context.Context) error {
	var only *stream.Key
	if c.Selection.id != "" {
		only = new(stream.KeyOf(c.Selection.id))
	}
	r := chunkReader{c: c, history: c.header.History(c.streamID())}
	defer r.acked.AddTo(&c.accounted)
	wanted := c.wantedChunks()
	if c.Selection.OnShortPath() {
		wanted = c.relyOnPoint()
	}
	for _, ids := range wanted {
		if err := c.ledger.Read(ctx, ids, only, r.take); err != nil {
			return err
		}
	}
	return nil
}

// relyOnPoint returns the recent chunks, which are all that the short path reads. The audit's point stands in for the
// older ones, so it takes their sequences and baselines from there.
func (c *Comparison) relyOnPoint() []ledger.IDs {
	point := c.Selection.horizon.Point
	wanted, vouchedThrough := point.chunks(c.index, c.Rows.Created)
	c.accounted.Add(ledger.Range{First: 1, Last: vouchedThrough})
	c.baselines = slices.Clone(point.Baselines)
	return wanted
}

// chunkReader takes the ledger's chunks into a comparison, newest first.
type chunkReader struct {
	c       *Comparison
	history ledger.StreamHistory // of the present stream
	acked   ledger.Bitmap        // the sequences of the receipts in the acked chunks so far
	entries uint64               // read so far
}

// take adds the entries of a chunk to the proofs, and notes its sequences and its baseline.
func (r *chunkReader) take(chunk *ledger.Chunk) error {
	c := r.c
	var valid ledger.Range // the chunk's sequences in the present stream that the broker has not issued again
	if chunk.Stream == c.streamID() {
		valid = r.history.Accounts(chunk)
	}
	for e := range chunk.Entries() {
		p := proofOf(chunk, &e)
		if e.Kind == ledger.Receipt && valid.Has(e.Sequence) {
			p.Repeated = r.acked.Has(e.Sequence) // a newer chunk has a receipt for the same sequence
			if chunk.Acked {
				r.acked.Add(e.Sequence)
			}
		}
		c.add(p)
		r.entries++
		c.Progress.Count("reading the ledger", r.entries, 0)
	}
	// An acked chunk accounts only for the sequences of its receipts, which r.acked has collected. Read omits its
	// entries only if they fill its whole range.
	if !chunk.Acked || chunk.Len() == 0 {
		c.accounted.Add(valid)
	}
	if chunk.Baseline != "" {
		c.baselines = append(c.baselines, chunk.Baseline)
	}
	return c.Rows.Interrupted()
}
