package reconcile

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/internal/ledger"
	"github.com/relay/relay/internal/state"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// proof is a piece of evidence about an event id. A message is a receipt that comes from the stream.
type proof struct {
	ledger.Entry
	stream ledger.StreamID
	lsn    pglogrepl.LSN // the commit LSN of a message that this slot sent from this cluster
	from   source

	own        bool // a message of this slot's relay
	foreign    bool // a message that no relay or repair of this slot wrote
	ofLineage  bool // a message of this slot from this cluster, or from the one that the database was copied from
	repaired   bool // a message of a repair: Committed is when it was stored, which its receipt cannot know
	outOfOrder bool
	superseded bool // a receipt whose sequence was acked again
	replaced   bool // an entry of a chunk that Record replaces
}

type source uint8

const (
	fromLedger source = iota
	fromStream
	fromSlot // the event is pending
)

func (c *Comparison) add(p proof) {
	if c.selected.mayHave(p.Key) || c.Horizon != nil && p.from == fromStream {
		c.proofs.Add(p)
	}
}

func (c *Comparison) streamID() ledger.StreamID { return ledger.IDOf(c.Observed.Created) }

// readLedger reads what relay has recorded. A leader records before it confirms, so this follows catchUp.
func (c *Comparison) readLedger(ctx context.Context) (err error) {
	if err := c.readParked(ctx); err != nil {
		return err
	}
	if err := c.observe(ctx); err != nil {
		return err
	}
	c.bound = c.Observed.LastSeq
	c.accounted.Add(ledger.Range{First: 1, Last: c.After.Sequence})
	if c.header, err = c.ledger.Header(ctx, c.State.HadLedger(c.Slot)); err == nil {
		err = c.awaitReceipts(ctx)
	}
	if err == nil {
		err = c.readChunks(ctx)
	}
	if errors.Is(err, state.ErrUnavailable) {
		c.NoLedger, err = err, nil
	}
	return err
}

func (c *Comparison) readParked(ctx context.Context) error {
	c.parked = map[stream.Key]string{}
	if c.State.Publication == nil {
		return nil
	}
	ids, err := slot.Parked(ctx, c.ledger.Conn, c.Slot)
	if err != nil {
		return fmt.Errorf("list the parked events: %w", err)
	}
	for _, id := range ids {
		c.parked[stream.KeyOf(id)] = id
	}
	return nil
}

// awaitReceipts gives a busy leader a moment for the newest messages. Consumed before their receipts are written, they
// would turn missing rows into unknown ones.
func (c *Comparison) awaitReceipts(ctx context.Context) error {
	limits := ledger.LimitsOf(c.Observed.State)
	if c.SlotGone || !limits.Anywhere && !limits.DiscardOld || c.header.UnrecordedThrough == ledger.Unrecorded {
		return nil
	}
	for began := time.Now(); time.Since(began) < time.Second; {
		size, err := c.ledger.Size(ctx, c.streamID())
		if err != nil || size.LastSequence >= c.bound {
			return err
		}
		if err := Pause(ctx, pollEvery); err != nil {
			return err
		}
	}
	return nil
}

func (c *Comparison) readChunks(ctx context.Context) error {
	var only *stream.Key
	if c.ID != "" {
		only = new(stream.KeyOf(c.ID))
	}
	var acked ledger.Bitmap // in newer chunks
	defer acked.AddTo(&c.accounted)
	return c.ledger.Read(ctx, c.After.Chunk, only, func(id int64, chunk *ledger.Chunk) error {
		current := chunk.Stream == c.streamID()
		_, replaced := slices.BinarySearch(c.chunks, id)
		for e := range chunk.Entries() {
			// A sequence is acked again after the broker has lost its message. For the same event the newer receipt counts.
			superseded := e.Kind == ledger.Receipt && current && (chunk.Acked && acked.Add(e.Sequence) || !chunk.Acked && acked.Has(e.Sequence))
			if superseded {
				e.Kind = ledger.Removed
			}
			c.add(proof{Entry: e, stream: chunk.Stream, superseded: superseded, replaced: replaced})
		}
		if current && (!chunk.Acked || chunk.Len() == 0) {
			c.accounted.Add(chunk.Range)
		}
		if chunk.Baseline != "" {
			c.baselines = append(c.baselines, chunk.Baseline)
		}
		return nil
	})
}

// group is a row and the evidence about its id.
type group struct {
	row     *Row // nil for evidence without a row
	proofs  []proof
	shared  bool // other rows have the id
	further bool // one of them came before
}

// mostProofs bounds the evidence about one id. The newest is kept.
const mostProofs = 1024

// join merges rows and evidence. A group is valid during the call.
func (c *Comparison) join(ctx context.Context, visit func(group) error) error {
	rows, proofs := c.rows.Sorted(), c.proofs.Sorted()
	var g group
	var row Row
	for done := uint64(0); ctx.Err() == nil; {
		r, p := rows.Peek(), proofs.Peek()
		if r == nil && p == nil {
			break
		}
		if r != nil && r.Namesake { // no selected row came before it
			rows.Pop()
			continue
		}
		var key stream.Key
		if r != nil && (p == nil || bytes.Compare(r.Key[:], p.Key[:]) <= 0) {
			key = r.Key
		} else {
			key = p.Key
		}
		for g = (group{proofs: g.proofs[:0]}); p != nil && p.Key == key; p = proofs.Peek() {
			g.proofs = append(g.proofs[len(g.proofs)/mostProofs:], proofs.Pop())
		}
		if err := cmp.Or(rows.Err(), proofs.Err()); err != nil {
			return err
		}
		for first := true; first || r != nil && r.Key == key; first = false {
			if r != nil && r.Key == key {
				row, r = rows.Pop(), rows.Peek()
				g.row, g.further, g.shared = &row, !first, !first || r != nil && r.Key == key
				done++
				c.Tell("comparing", done, c.Rows())
			}
			if first {
				g.mergeDuplicateAcks()
			}
			if err := visit(g); err != nil {
				return err
			}
		}
	}
	return cmp.Or(rows.Err(), proofs.Err(), ctx.Err())
}

func (g group) has(kind ledger.Kind) bool {
	return slices.ContainsFunc(g.proofs, func(p proof) bool { return p.from == fromLedger && p.Kind == kind })
}
