package reconcile

import (
	"cmp"
	"context"
	"math"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/ledger"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// Witnessed is what a look at the stream has added to its history.
type Witnessed struct {
	Observed ledger.Observation
	Before   ledger.History
	Stale    bool // see ledger.Header.Stale
	Losses   []ledger.Loss

	last ledger.Entry // the receipt with the highest sequence; zero if there is none
}

// applyTo adds the observation and its losses to a header.
func (w *Witnessed) applyTo(h *ledger.Header) {
	h.Observe(w.Observed)
	for _, loss := range w.Losses {
		h.Lose(loss)
	}
}

// Witness checks that the stream still has the history that the receipts describe, and records what it has lost. It is the
// leader's, and returns the new header.
func Witness(
	ctx context.Context, l ledger.Ledger, x ledger.Index, nc *nats.Conn, cfg servers.Config, s slot.State,
) (w Witnessed, h ledger.Header, err error) {
	if h, err = l.Header(ctx, s.HadLedger(cfg.Slot)); err == nil {
		w, err = findLosses(ctx, l, x, nc, cfg, &h, nil)
	}
	if err != nil {
		return w, h, err
	}
	err = Update(ctx, l, cfg.Slot, s, func(stored *ledger.Header) error {
		w.applyTo(stored)
		stored.UnrecordedThrough = min(stored.UnrecordedThrough, w.Observed.LastSeq)
		h = *stored
		return nil
	})
	return w, h, err
}

// findLosses observes the stream, and adds that to a header in memory. opening describes what a publisher has stored and not
// recorded yet; it may be nil.
func findLosses(
	ctx context.Context, l ledger.Ledger, x ledger.Index, nc *nats.Conn, cfg servers.Config, h *ledger.Header, opening *ledger.Opening,
) (w Witnessed, err error) {
	// Each receipt that is examined must be older than the observation.
	newest, err := l.Newest(ctx)
	if err != nil {
		return w, err
	}
	if w.Observed, err = Observe(ctx, nc, cfg); err != nil {
		return w, err
	}
	id := ledger.IDOf(w.Observed.Created)
	w.Before, w.Stale = h.History(id), h.Stale
	h.Observe(w.Observed)
	receipts := ledger.Receipts{Ledger: l, Index: x, History: h.History(id), Through: newest}
	if newest == 0 {
		return w, nil
	}
	reader := &stream.Reader{Conn: nc, Domain: cfg.NATS.JSDomain, Stream: w.Observed.State, Subjects: ">"}
	rewound, err := receipts.Suffix(ctx, ledger.Range{First: 1, Last: math.MaxInt64}, func(e ledger.Entry) (bool, error) {
		w.last = cmp.Or(w.last, e) // the search begins there
		return present{reader, opening}.overwrites(ctx, receipts, e)
	})
	if err != nil {
		return w, err
	}
	left := ledger.Range{First: max(w.Before.FirstSeq, 1), Last: w.Observed.Head()} // since the last observation
	purged, err := receipts.Suffix(ctx, left, func(e ledger.Entry) (bool, error) {
		return !receipts.History.Expired(e) && e.Sequence > receipts.History.DoubtfulThrough, nil
	})
	for _, loss := range []ledger.Loss{{Range: rewound, Chunk: newest, Rewound: true}, {Range: purged, Chunk: newest}} {
		if !loss.Empty() {
			w.Losses = append(w.Losses, loss)
			h.Lose(loss)
		}
	}
	return w, err
}
