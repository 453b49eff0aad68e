package reconcile

import (
	"cmp"
	"context"
	"math"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// StreamCheck is what a look at the stream has added to its history.
type StreamCheck struct {
	Observed ledger.Observation
	Before   ledger.StreamHistory // the stream's history without this observation
	Stale    bool                 // see ledger.Header.Stale
	Losses   []ledger.Loss        // that this look has found

	newest int64        // the ledger's newest chunk
	last   ledger.Entry // the receipt with the highest sequence; zero if there is none, or if it was not looked up
}

// applyTo adds the observation and its losses to a header.
func (w *StreamCheck) applyTo(h *ledger.Header) {
	h.Observe(w.Observed)
	for _, loss := range w.Losses {
		h.Lose(loss)
	}
}

// CheckStream checks that the stream still has the history that the receipts describe, and records what it has lost. It
// is the leader's, and returns the new header. previous is its last result in this session, or else the zero value.
func CheckStream(
	ctx context.Context, l ledger.Ledger, x ledger.Index, nc *nats.Conn, cfg servers.Config, s slot.State,
	previous StreamCheck,
) (check StreamCheck, h ledger.Header, err error) {
	if h, err = l.Header(ctx, s.HadLedger(cfg.Slot)); err != nil {
		return check, h, err
	}
	search := lossSearch{ledger: l, index: x, previous: previous}
	if check, err = search.run(ctx, nc, cfg, &h); err != nil {
		return check, h, err
	}
	err = Update(ctx, l, cfg.Slot, s, func(stored *ledger.Header) error {
		check.applyTo(stored)
		// This leader writes receipts, so the time without them ends at the stream's last sequence at the latest.
		stored.UnrecordedThrough = min(stored.UnrecordedThrough, check.Observed.LastSeq)
		h = *stored
		return nil
	})
	return check, h, err
}

// lossSearch finds the receipts whose messages were purged, or lost with a part of the broker's store.
type lossSearch struct {
	ledger   ledger.Ledger
	index    ledger.Index
	opening  *ledger.Opening // what a publisher has stored and not recorded yet; may be nil
	previous StreamCheck     // an earlier search whose result is stored; may be zero
}

// run observes the stream, and searches for the receipts whose messages it has lost. It returns the observation and the
// losses, and adds both to h, in memory only.
//
// It looks for two kinds. If the broker has gone back, the newest receipts name sequences that the stream lacks, or has
// issued again. After a purge, messages have left the start of the stream that its limits do not explain.
func (s lossSearch) run(
	ctx context.Context, nc *nats.Conn, cfg servers.Config, h *ledger.Header,
) (check StreamCheck, err error) {
	// Each receipt that is examined must be older than the observation.
	if check.newest, err = s.ledger.Newest(ctx); err != nil {
		return check, err
	}
	if check.Observed, err = Observe(ctx, nc, cfg); err != nil {
		return check, err
	}
	id := ledger.IDOf(check.Observed.Created)
	check.Before = h.History(id)
	check.Stale = h.Stale
	h.Observe(check.Observed)
	receipts := ledger.Receipts{Ledger: s.ledger, Index: s.index, History: h.History(id), Through: check.newest}
	if check.newest == 0 { // the ledger is empty
		return check, nil
	}
	reader := &stream.Reader{Conn: nc, Domain: cfg.NATS.JSDomain, Stream: check.Observed.State, Subjects: ">"}
	var rewound ledger.Range
	// The broker has not gone back if ledger and stream end where they did at the previous search.
	if !check.endsLike(&s.previous) {
		rewound, check.last, err = findRewound(ctx, receipts, present{reader: reader, opening: s.opening})
		if err != nil {
			return check, err
		}
	}
	// left is what has gone from the start of the stream since the last observation.
	left := ledger.Range{First: max(check.Before.FirstSeq, 1), Last: check.Observed.Head()}
	// If the search for a purge fails, the rewind is still returned beside the error.
	purged, err := findPurged(ctx, receipts, reader, left)
	check.addLoss(h, ledger.Loss{Range: rewound, Chunk: check.newest, Rewound: true})
	check.addLoss(h, ledger.Loss{Range: purged, Chunk: check.newest})
	return check, err
}

// addLoss adds a loss to the check and to a header, unless it is empty.
func (w *StreamCheck) addLoss(h *ledger.Header, loss ledger.Loss) {
	if !loss.Empty() {
		w.Losses = append(w.Losses, loss)
		h.Lose(loss)
	}
}

// findRewound returns the range of the newest receipts that the broker has lost by going back. It also returns the last
// receipt, the zero Entry if there is none.
func findRewound(
	ctx context.Context, receipts ledger.Receipts, now present,
) (rewound ledger.Range, last ledger.Entry, err error) {
	all := ledger.Range{First: 1, Last: math.MaxInt64}
	rewound, err = receipts.Suffix(ctx, all, func(e ledger.Entry) (bool, error) {
		last = cmp.Or(last, e) // Suffix asks about the last receipt first
		return now.overwrites(ctx, receipts, e)
	})
	return rewound, last, err
}

// endsLike reports whether ledger and stream end where they did at an earlier search. A broker that has gone back has
// another last sequence, or has stored it at another time.
func (w *StreamCheck) endsLike(earlier *StreamCheck) bool {
	now := &w.Observed
	then := &earlier.Observed
	sameStream := now.Created.Equal(then.Created) && now.LastSeq == then.LastSeq && now.LastTime.Equal(then.LastTime)
	sameLedger := w.newest == earlier.newest && !w.Stale
	return sameStream && sameLedger
}

// findPurged returns the range of the receipts whose messages were purged. left is what has gone from the start of the
// stream since the last observation. The stream's limits explain the oldest messages, if any, so the purged ones are
// the end of left.
func findPurged(
	ctx context.Context, receipts ledger.Receipts, reader *stream.Reader, left ledger.Range,
) (ledger.Range, error) {
	history := &receipts.History
	if !left.Empty() && history.Limits.Age > 0 {
		// While messages expire steadily, the next one is about to expire too. That spares each check a search of the
		// ledger.
		next, err := reader.Next(ctx, left.Last+1)
		if err == nil && next.StoredAt.UnixMicro() < history.ExpiredBefore {
			return ledger.Range{}, nil
		}
	}
	return receipts.Suffix(ctx, left, func(e ledger.Entry) (bool, error) {
		return !history.Expired(e) && e.Sequence > history.DoubtfulThrough, nil
	})
}
