package reconcile

import (
	"context"
	"math"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/evidence/history"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/slot"
)

// NewRecorder returns the recorder of a leader. If the role cannot read all rows it records nothing, since nothing
// could tell when an entry may expire.
func NewRecorder(cfg servers.Config) *ledger.Recorder {
	prepare := func(ctx context.Context, conn *pgx.Conn, o ledger.Opening) (history.Era, error) {
		s, err := slot.Inspect(ctx, conn, cfg.Slot)
		if err != nil {
			return history.Era{}, err
		}
		if lacksPrivileges(ctx, conn, cfg.Slot, s) {
			return history.Era{}, state.ErrUnavailable
		}
		if err := state.Ensure(ctx, conn, cfg.Slot.Publication); err != nil {
			return history.Era{}, err
		}
		const leader = true
		return open(ctx, ledger.Ledger{Conn: conn, Slot: cfg.Slot.Slot}, cfg, s, o, leader)
	}
	return ledger.NewRecorder(cfg.Slot.Slot, cfg.DatabaseFor, prepare)
}

// lacksPrivileges reports whether the role may not read a table of the slot, or row level security hides rows from it.
// Any other reason why the tables cannot be read does not count.
func lacksPrivileges(ctx context.Context, conn *pgx.Conn, cfg slot.Config, s slot.State) bool {
	_, skipped, err := rowset.Readable(ctx, conn, cfg, s)
	if err != nil {
		return rowset.Unprivileged(err)
	}
	return rowset.Unprivileged(rowset.Hidden(skipped))
}

// NewRecorder returns the recorder for the receipts of a repair that follows from the comparison. It records nothing if
// the comparison had no ledger, or if row level security hid rows from it.
func (c *Comparison) NewRecorder() *ledger.Recorder {
	cfg := c.Config
	s := c.State.State
	available := c.HasLedger() && rowset.Hidden(c.Skipped) == nil
	// The recorder calls this before it writes its first receipts.
	prepare := func(ctx context.Context, conn *pgx.Conn, o ledger.Opening) (history.Era, error) {
		if !available {
			return history.Era{}, state.ErrUnavailable
		}
		const leader = false
		return open(ctx, ledger.Ledger{Conn: conn, Slot: cfg.Slot.Slot}, cfg, s, o, leader)
	}
	r := ledger.NewRecorder(cfg.Slot.Slot, cfg.DatabaseFor, prepare)
	r.Repair = true
	r.From(s.Timeline)
	return r
}

// open prepares the ledger's header for a session's receipts, which o describes. It gives the stream a history if it
// has none. For a leader it also notes from which sequence on receipts are written, and stores and returns the present
// era: the time since the server's last start or promotion, or the creation of the slot.
//
// The broker may have gone back to before the last session's receipts, and new receipts would hide that from every
// later check. So a leader first looks for such a loss. A repair has done so in its comparison.
func open(
	ctx context.Context, l ledger.Ledger, cfg servers.Config, s slot.State, o ledger.Opening, leader bool,
) (era history.Era, err error) {
	id := ledger.IDOf(o.Stream.Created)
	var seen StreamCheck
	if leader {
		begin, _ := s.Begin(cfg.Slot)
		era = HistoryFacts(s, cfg.Slot).Server.Era(pglogrepl.LSN(begin.Start), int64(id))
		if seen, err = lossesBefore(ctx, l, cfg, s, o); err != nil {
			return era, err
		}
	}
	err = Update(ctx, l, cfg.Slot, s, func(h *ledger.Header) error {
		switch {
		case len(seen.Losses) > 0:
			seen.applyTo(h)
		// o.Stream is from before the receipts, so it serves only as a stream's first observation. Any history has a
		// newer one, and a stale header needs a newer one.
		case h.History(id).Stream == 0 && !h.Stale:
			h.Observe(ledger.Observation{State: o.Stream, At: time.Now()})
		}
		if !leader {
			return nil
		}
		// The first leader of an era sets Through to the stream's last sequence, and a later one can only lower it.
		if h.Era.Name != era.Name {
			h.Era = era
			h.Era.Through = math.MaxInt64
		}
		h.Era.Through = min(h.Era.Through, o.Stream.LastSeq) // a broker that has gone back issues its sequences again
		era = h.Era
		// From this session's first sequence on, a leader writes receipts.
		h.UnrecordedThrough = min(h.UnrecordedThrough, o.First-1)
		return nil
	})
	return era, err
}

// lossesBefore searches for earlier receipts whose messages the stream has lost. o describes the first receipts of a
// session, which are not written yet. It returns the losses with its observation of the stream, and stores nothing.
func lossesBefore(
	ctx context.Context, l ledger.Ledger, cfg servers.Config, s slot.State, o ledger.Opening,
) (seen StreamCheck, err error) {
	h, err := l.Header(ctx, s.HadLedger(cfg.Slot))
	if err != nil {
		return seen, err
	}
	index, err := l.Index(ctx)
	if err != nil {
		return seen, err
	}
	// A stream without a history has no receipts yet, unless the header was lost or restored.
	known := h.History(ledger.IDOf(o.Stream.Created))
	if known.Stream == 0 && !h.Stale {
		return seen, nil
	}
	err = cfg.WithNATS(ctx, func(ctx context.Context, nc *nats.Conn) (err error) {
		seen, err = lossSearch{ledger: l, index: index, opening: &o}.run(ctx, nc, cfg, &h)
		return err
	})
	return seen, err
}

// Update lets change modify the ledger's header, as [ledger.Ledger.Update] does. If the role may, it then notes in the
// slot's record that there is a ledger. A ledger that is lost later is then not taken for one that has yet to begin
// after an upgrade.
func Update(
	ctx context.Context, l ledger.Ledger, cfg slot.Config, s slot.State, change func(*ledger.Header) error,
) error {
	had := s.HadLedger(cfg)
	_, recorded := s.Begin(cfg)
	err := l.Update(ctx, had, func(h *ledger.Header) error {
		// While the slot is older than its ledger (Inherited), the header remembers if the slot has been without a
		// record. The slot then cannot stand in for receipts.
		h.Unmarked = h.Inherited && (h.Unmarked || !recorded)
		return change(h)
	})
	if err != nil {
		return err
	}
	mayNote := s.Publication != nil && s.Publication.MayComment
	if had || !mayNote {
		return nil
	}
	return slot.NoteLedger(ctx, l.Conn, cfg)
}
