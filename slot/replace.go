package slot

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/quote"
)

// Before is what a new slot does not deliver: the rows that committed before its begin.
type Before struct {
	Begin    pglogrepl.LSN
	Snapshot string // for SET TRANSACTION SNAPSHOT
	System   string // the cluster's system identifier
	State    *State // as inspected after the snapshot was taken
}

// Filled tells what the stream has when nothing is missing any more.
type Filled struct {
	Left uint64 // rows from before relay's service, which were never sent
	// Since is the time from which on each row was sent. Zero: not known, so the record keeps its time.
	Since time.Time
	// Replaced is the result of [State.Replaced] before the repair.
	Replaced bool
	// Unsent has the ids of the events that can never be stored. Their rows stay, as if relay had parked them.
	Unsent []string
	// Stored has the ids of parked events whose rows nobody needs any more.
	Stored []string
	// Incomplete means that events may still be missing, so the new slot begins after a gap.
	Incomplete bool
	// MayBeLost has the times without a slot whose rows may have been deleted.
	MayBeLost []Interval
	// Stream is the one that was filled. Zero: the next leader records it.
	Stream Stream
}

// Replace creates a slot, also in place of one that can no longer deliver. It creates a temporary slot, calls fill to
// store the events that this slot will not deliver, records the begin, and copies the temporary slot to the lasting
// one. So the events of fill come before all later ones, and no relay leads meanwhile.
//
// If fill fails or the process dies, only the stream has changed, and the next call begins anew. The temporary slot
// keeps the WAL from its begin on, and ends with this session. An old slot is the last record of what was confirmed, so
// it is dropped only just before the copy; without its publication it is dropped at once.
func Replace(
	ctx context.Context, cc *pgx.ConnConfig, cfg Config, o CreateOptions, fill func(context.Context, Before) (Filled, error),
) (created Created, err error) {
	c, bounded, done, err := startCreation(ctx, cc, cfg, o)
	if err != nil {
		return created, err
	}
	defer done()
	if err := c.prepareReplacement(bounded); err != nil {
		return created, err
	}
	if created.PublicationCreated, err = c.ensurePublication(bounded); err != nil {
		return created, err
	}
	temporary := c.forTemporarySlot()
	ready, err := temporary.makeSlot(bounded)
	if sqlState(err) == codeDuplicateObject {
		err = temporary.anotherRepairRuns(err)
	}
	if err != nil {
		return created, temporary.undo(ctx, created.PublicationCreated, err)
	}
	err = c.fillAndCopy(ctx, &created, temporary.cfg.Slot, ready, fill)
	ready.release()
	if err != nil {
		return created, temporary.undo(ctx, created.PublicationCreated, err)
	}
	created.StartLSN = ready.consistent
	return created, nil
}

// prepareReplacement checks that Replace can create its slots, and lets the new slot inherit the old one's failover
// property. It drops the old slot if that has no publication. From here on c.state has no slot.
func (c *creation) prepareReplacement(ctx context.Context) error {
	old := c.state.Slot
	if err := c.state.RoomToReplace(); err != nil {
		return err
	}
	c.opts.Failover = c.opts.Failover || old.isFailover()
	c.state.Slot = nil // judge as for a new slot
	if _, err := c.precheck(); err != nil {
		return err
	}
	// The new slot would begin behind the unsent rows of the served tables that the configuration lacks.
	if lacking := c.state.lacking(c.cfg); len(lacking) > 0 {
		return c.state.unlisted(c.cfg, "relay repair", lacking...)
	}
	if old != nil && c.state.Publication == nil {
		// Version 18 lets a relay lead with an old slot and a new publication. It would store events beside the repair,
		// and hold the slot.
		return c.dropOld(ctx)
	}
	return nil
}

// forTemporarySlot returns a copy of c that creates Replace's temporary slot, with the same connection and options.
func (c *creation) forTemporarySlot() *creation {
	temporary := *c
	temporary.cfg.Slot = temporaryName(c.cfg.Slot)
	temporary.temporary = true
	return &temporary
}

// anotherRepairRuns explains the error that the temporary slot of c exists already.
func (c *creation) anotherRepairRuns(err error) error {
	return &finding.Error{
		Err: err, Text: fmt.Sprintf("slot %q on %s exists: another repair runs, or one was killed, and PostgreSQL still waits for "+
			"running transactions on its behalf", c.cfg.Slot, c.state.Where),
		Fix: "wait a moment; or end it: SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = " +
			quote.SQL(c.cfg.Slot) + ";  -- as the role of that repair, or with pg_signal_backend",
	}
}

// fillAndCopy is the part of Replace that needs the temporary slot: it calls fill with that slot's snapshot, records
// the outcome, and copies the slot to the lasting one.
func (c *creation) fillAndCopy(
	ctx context.Context, created *Created, temporary string, ready readySlot,
	fill func(context.Context, Before) (Filled, error),
) (err error) {
	c.state, err = Inspect(ctx, c.conn, c.cfg) // before fill, which does not cover a later change of the publication
	if err != nil {
		return err
	}
	before := Before{Begin: ready.consistent, Snapshot: ready.snapshot, System: ready.system, State: new(c.state)}
	filled, err := fill(ctx, before)
	if err != nil {
		return err
	}
	// The record comes first: a relay can take the slot as soon as it exists, and would find a gap.
	if err := c.recordFilled(ctx, created, ready.consistent, filled); err != nil {
		return err
	}
	return c.explainLostCopy(ctx, temporary, c.copySlot(ctx, temporary))
}

// recordFilled records the outcome f of Replace's repair, before the lasting slot exists: the slot's begin at start,
// the events that are parked, and the intervals that may be lost.
func (c *creation) recordFilled(ctx context.Context, created *Created, start pglogrepl.LSN, f Filled) error {
	c.state.accounted = true // the repair has compared the rows of children that were published late
	c.state.Stream = f.Stream
	b, err := c.state.beginAfterRepair(ctx, c.conn, c.cfg, start, f)
	if err != nil {
		return err
	}
	b.Start = b.LSN
	b.StartPublication = c.publication
	return c.changeRecord(ctx, created, func(m *Mark) {
		m.lose(c.cfg.Slot, f.MayBeLost)
		c.state.setBegin(c.cfg, m, b)
	})
}

// beginAfterRepair parks the events that can never be stored, and returns the Begin to record after a repair with the
// outcome f, for a slot that delivers from start on. If events may still be missing, the Begin has a gap.
func (s State) beginAfterRepair(
	ctx context.Context, conn *pgx.Conn, cfg Config, start pglogrepl.LSN, f Filled,
) (Begin, error) {
	b := s.beginAt(start, f.Incomplete)
	parked, err := tryPark(ctx, conn, cfg, f.Unsent)
	if err != nil {
		return b, fmt.Errorf("park the events that can never be stored: %w", err)
	}
	if !parked || f.Incomplete {
		// The begin stays unsettled and keeps the present time, so that the slot's position proves nothing about any
		// row that exists now.
		return b, nil
	}
	old, _ := s.Begin(cfg)
	b.Settled = f.Left == 0 || old.Settled // a person may have looked after the rest
	b.Released = old.Settled && old.Released
	// No row that was created from b.At on is missing. So that time goes back to the start of relay's service, or to
	// f.Since if that is known.
	if since := s.ServedSince(cfg); !since.IsZero() {
		b.At = since
	}
	if !f.Since.IsZero() {
		b.At = f.Since
	}
	return b, nil
}

// tryPark parks the ids, if there are any. parked is false if that fails, and a *ParkError counts as no error.
func tryPark(ctx context.Context, conn *pgx.Conn, cfg Config, ids []string) (parked bool, err error) {
	if len(ids) == 0 {
		return true, nil
	}
	err = Park(ctx, conn, cfg, ids)
	if _, refused := errors.AsType[*ParkError](err); refused {
		return false, nil
	}
	return err == nil, err
}

// RecordRepair records that the stream has every event that relay had to send. s must predate the comparison: a later
// gap stays. If the role may not write the record, RecordRepair returns a statement for the publication's owner; prefer
// [State.GrantAdvice].
func (s State) RecordRepair(ctx context.Context, conn *pgx.Conn, cfg Config, f Filled) (ownerSQL string, err error) {
	next, err := s.beginAfterRepair(ctx, conn, cfg, s.repairedFrom(cfg, f), f)
	if err != nil {
		return "", err
	}
	return s.changeRecord(ctx, conn, cfg, s.changeAfterRepair(cfg, f, next))
}

// Repaired is [State.RecordRepair], but returns the statement for the publication's owner after every failure.
//
// Deprecated: Use [State.RecordRepair], which tells a missing privilege from a lost connection.
func (s State) Repaired(ctx context.Context, conn *pgx.Conn, cfg Config, f Filled) (ownerSQL string) {
	// After an error, next vouches for no existing row.
	next, _ := s.beginAfterRepair(ctx, conn, cfg, s.repairedFrom(cfg, f), f)
	change := s.changeAfterRepair(cfg, f, next)
	ownerSQL, err := s.changeRecord(ctx, conn, cfg, change)
	if err != nil {
		return s.statementFor(cfg, change)
	}
	return ownerSQL
}

// repairedFrom returns the LSN at which the slot begins after a repair. The recorded one stays if it is of this very
// slot.
func (s State) repairedFrom(cfg Config, f Filled) pglogrepl.LSN {
	begin, recorded := s.Begin(cfg)
	anotherSlot := !recorded || f.Replaced || s.NewGap(cfg) != ""
	if confirmed, ready := s.confirmed(); ready && (anotherSlot || begin.Timeline != s.Timeline) {
		return pglogrepl.LSN(confirmed)
	}
	return pglogrepl.LSN(begin.LSN)
}

// changeAfterRepair returns the change of the record that follows a repair beside an existing slot. s is the state
// before the repair's comparison. The change unparks f.Stored, adds the intervals that may be lost, and makes next the
// slot's begin where that is needed and safe.
func (s State) changeAfterRepair(cfg Config, f Filled, next Begin) func(*Mark) {
	compared, recorded := s.Begin(cfg)
	needed := s.needsNewBegin(cfg, f, next)
	coversAllTables := len(s.lacking(cfg)) == 0 // the slot's begin stands for all of its tables
	// The repair has compared the rows of inheritance children that were published late, so the change may record them.
	s.accounted = true
	return func(m *Mark) {
		m.unpark(f.Stored)
		m.lose(cfg.Slot, f.MayBeLost)
		// The repair must not close a gap that it has not seen.
		if !needed || m.Slots[cfg.Slot].hasGapSince(compared) {
			return
		}
		if coversAllTables {
			s.setBegin(cfg, m, next)
		} else if recorded { // the begin stays for the other tables, but the children of these are accounted for
			s.recordTables(cfg, m)
		}
	}
}

// needsNewBegin reports whether the recorded begin must give way to next, the one after a repair with the outcome f.
func (s State) needsNewBegin(cfg Config, f Filled, next Begin) bool {
	begin, _ := s.Begin(cfg)
	_, broken := s.Continuity(cfg)
	if broken != "" || f.Replaced || begin.Gap { // Gap counts even if it is settled
		return true
	}
	// A begin vouches for the rows from its At on. So a recorded At that is later than that of next claims nothing
	// wrong, while an earlier one claims too much.
	claimsTooMuch := next.At.After(begin.At)
	return !next.Stream.Is(begin.Stream) || next.Settled != begin.Settled || claimsTooMuch
}

// hasGapSince reports whether a gap may have been recorded since the record had the begin earlier: the begin's time has
// changed, or its gap has opened.
func (b Begin) hasGapSince(earlier Begin) bool {
	return !b.At.Equal(earlier.At) || b.open() && !earlier.open()
}

// temporaryName returns the name of the temporary slot. Two calls for the same slot meet there, and the second fails.
func temporaryName(slot string) string {
	const end = "_repair"
	return slot[:min(len(slot), maxNameBytes-len(end))] + end
}

// AbortReplace terminates the session of a [Replace] whose process is dead or frozen, and waits until its temporary
// slot is gone.
func AbortReplace(ctx context.Context, conn *pgx.Conn, cfg Config) error {
	_, err := conn.Exec(ctx, `SELECT pg_terminate_backend(active_pid, 5000) FROM pg_replication_slots
		WHERE slot_name = $1::name AND temporary AND database = current_database()`, pgx.QueryExecModeExec, temporaryName(cfg.Slot))
	return err
}

// RoomToReplace returns an error unless [Replace] has room for the temporary slot and its copy.
func (s State) RoomToReplace() error {
	need := 2
	if s.Slot != nil { // the copy takes the place of the old slot
		need = 1
	}
	if free := s.MaxSlots - s.Slots; free < need {
		return &finding.Error{
			Code: finding.SlotsExhausted, Fix: "drop an unused slot (relay slot list), or raise the limit:\n" +
				s.Provider.Set("max_replication_slots", strconv.Itoa(s.MaxSlots+5)),
			Err: fmt.Errorf("%d of %d replication slots on %s are taken, and relay needs %d for a while", s.Slots, s.MaxSlots, s.Where, need),
		}
	}
	return nil
}

// dropOld drops the slot that can no longer deliver. Relays that somebody starts again and again hold it for a moment
// each, so dropOld waits for the moment when it is free.
func (c *creation) dropOld(ctx context.Context) error {
	for {
		err := discard(ctx, c.conn, c.cfg)
		if !errors.Is(err, ErrSlotActive) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(pollEvery / 2):
		}
	}
}

// copySlot makes the lasting slot. While the name is taken, by the old slot or by one that a failover manager has
// created meanwhile, the statement copies nothing. Then copySlot drops that slot, and tries again.
func (c *creation) copySlot(ctx context.Context, from string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	const copySQL = `SELECT pg_copy_logical_replication_slot($1::name, $2::name, false) WHERE NOT EXISTS (
		SELECT FROM pg_replication_slots WHERE slot_name = $2::name)`
	copied, err := c.conn.Exec(ctx, copySQL, pgx.QueryExecModeExec, from, c.cfg.Slot)
	for err == nil && copied.RowsAffected() == 0 {
		if err := c.dropOld(ctx); err != nil {
			return err
		}
		copied, err = c.conn.Exec(ctx, copySQL, pgx.QueryExecModeExec, from, c.cfg.Slot)
	}
	if err == nil && c.opts.Failover {
		err = c.setFailover(ctx)
	}
	if err != nil {
		return fmt.Errorf("make slot %q from %q: %w", c.cfg.Slot, from, err)
	}
	return nil
}

// explainLostCopy returns cause, the error of copying the temporary slot, or a clearer error that names
// max_slot_wal_keep_size if that limit is set and the temporary slot is lost or gone. PostgreSQL ends the session of a
// slot that it invalidates, and a temporary slot goes with its session.
func (c *creation) explainLostCopy(ctx context.Context, temporary string, cause error) error {
	if cause == nil || c.state.MaxSlotWALKeepBytes == nil {
		return cause
	}
	var usable bool
	err := c.conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1::name AND wal_status <> 'lost')`,
		pgx.QueryExecModeExec, temporary).Scan(&usable)
	if usable || err != nil {
		return cause
	}
	const megabyte = 1 << 20
	limit := *c.state.MaxSlotWALKeepBytes / megabyte
	return &finding.Error{
		Code: finding.SlotLost,
		Err: fmt.Errorf("the repair has lost its temporary slot %q, as happens when %s writes more than max_slot_wal_keep_size (%d MB) "+
			"during it; the events that it has sent stay sent", temporary, c.state.Where, limit),
		Fix: "if the next attempt fails too, raise the limit for it:\n" +
			c.state.Provider.Set("max_slot_wal_keep_size", strconv.FormatInt(4*limit, 10)+"MB"),
	}
}
