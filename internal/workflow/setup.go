package workflow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/evidence/healing"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/setup"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// Steps are the steps that Setup has completed; the others are nil.
type Steps struct {
	Tables []Table
	Stream *Stream
	Slot   *slot.Created

	StateCreated bool // the schema relay_state
}

// Setup creates what is missing of tables, stream, publication and slot. It is idempotent.
func (p Pipeline) Setup(ctx context.Context) (done Steps, err error) {
	limit, err := p.MaxPayload(ctx)
	if err != nil {
		return done, err
	}
	if p, err = p.checkStored(ctx); err != nil {
		return done, err
	}
	if err := p.checkTables(ctx); err != nil {
		return done, err
	}
	if done.Tables, err = p.createTables(ctx, limit); err != nil {
		return done, err
	}
	wanted := p.NewStream
	wanted.Name, wanted.SubjectTemplate = p.Stream, p.Subject.String()
	s, err := p.EnsureStream(ctx, wanted)
	if err != nil {
		return done, err
	}
	done.Stream = &s
	if err := p.judgeStream(s.State).Err(); err != nil {
		return done, err
	}
	p.warnUncheckedTables(ctx, limit)
	p.warnExposedTables(ctx)
	err = p.setUpSlot(ctx, s, &done)
	return done, err
}

// createTables creates the named tables that are missing, with a constraint for messages of up to messageBytes. It
// returns those that it has created or found, also with an error.
func (p Pipeline) createTables(ctx context.Context, messageBytes int) (tables []Table, err error) {
	check := outbox.CheckOptions{Layout: p.Slot.Layout, MessageBytes: messageBytes}
	opts := outbox.DDLOptions{Check: check, CheckFunction: p.CheckFunction, OrderedIDs: p.OrderedIDs}
	for _, name := range p.Slot.Tables {
		if name.Schema == "" { // a pattern stands for the tables that exist
			continue
		}
		table, err := p.createTable(ctx, name, opts, "")
		if err != nil {
			return tables, err
		}
		tables = append(tables, table)
	}
	return tables, nil
}

// newestOwn returns the message by which the leader will judge the slot: the stream's newest, or in a shared stream the
// newest under relay's subjects.
func (p Pipeline) newestOwn(ctx context.Context, s Stream) (newest *stream.Message, err error) {
	if !s.State.Shared(p.Subject.String()) {
		return s.Newest, nil
	}
	ctx, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
	defer cancel()
	err = p.WithNATS(ctx, func(ctx context.Context, nc *nats.Conn) error {
		newest = s.State.NewestUnder(ctx, nc, p.NATS.JSDomain, p.Subject.String(), s.Newest)
		return nil
	})
	return newest, err
}

// setUpSlot creates the slot, stores the set-up, and for a new slot stores the stream's settings as the accepted ones.
// It sets done.Slot and done.StateCreated.
//
// A lost slot is not simply recreated, because the new one would skip the events in between. It is left to the
// automatic repair if that is on and would accept it. Otherwise it is recreated only on evidence that no event is
// missing.
func (p Pipeline) setUpSlot(ctx context.Context, s Stream, done *Steps) error {
	catalog, stateExisted, err := p.inspectBeforeSetup(ctx)
	if err != nil {
		return err
	}
	newest, err := p.newestOwn(ctx, s)
	if err != nil {
		return err
	}
	seen := servers.WithStream(catalog, p.Slot, s.State, newest)
	slotExisted := catalog.Slot != nil
	if !slotExisted {
		p.warnRepeatedIDs(ctx, newest)
	}
	var refusal healing.Refusal // why the automatic repair would not recreate the slot; zero if it was not asked
	if p.RepairLostSlot && p.slotIsGone(seen) {
		refusal = healing.Judge(healing.Standing(seen, p.Slot))
		if repairAccepts := refusal.Rule == ""; repairAccepts {
			p.Log.Info("the slot is lost, and left to the relay's repair", "slot", p.Slot.Slot)
			return nil
		}
		if slotExisted { // it is invalidated or stale, and only a repair replaces such a slot
			return p.repairRefusedError(refusal)
		}
	}
	beginsSetup := p.isNewSlot(catalog, newest)
	if hadEarlierSlot := !slotExisted && seen.Served(p.Slot); hadEarlierSlot {
		safe, err := p.prepareSuccessor(ctx, catalog, newest)
		if err != nil {
			return err
		}
		if !safe {
			return p.missingSlotError(ctx, seen.State, refusal)
		}
		// The signs of an earlier slot came from another database, or were left by a clean-up.
		beginsSetup = !p.Stored.Found()
	}
	if !slotExisted {
		p.warnOfOtherRelay(s.State, newest, catalog.SystemID)
	}

	made, err := p.createSlot(ctx, 0)
	if err != nil {
		return err
	}
	if err := p.checkReadable(ctx, catalog, s.State); err != nil {
		return err
	}
	// createSlot also reports a slot as existing that prepareSuccessor has only just created.
	made.Existed = slotExisted && made.Existed
	done.Slot = &made

	p.Given.IDHeader = p.Given.IDHeader || beginsSetup
	if err := p.remember(ctx, made, true); err != nil {
		return err
	}
	stateExists, err := p.acceptStreamOfNewSlot(ctx, made, s.State)
	done.StateCreated = stateExists && !stateExisted
	return err
}

// inspectBeforeSetup returns the catalog, and whether relay_state exists.
func (p Pipeline) inspectBeforeSetup(ctx context.Context) (catalog slot.State, stateExists bool, err error) {
	err = p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		if catalog, err = slot.Inspect(ctx, conn, p.Slot); err != nil {
			return err
		}
		access, err := state.CheckAccess(ctx, conn)
		stateExists = access.Exists
		return err
	})
	return catalog, stateExists, err
}

// repairRefusedError reports a lost slot that the automatic repair would not recreate.
func (p Pipeline) repairRefusedError(refusal healing.Refusal) error {
	return &finding.Error{
		Code: finding.RepairRefused, Fix: refusal.Fix,
		Err: fmt.Errorf("slot %q is lost, and a relay would not recreate it: %s", p.Slot.Slot, refusal.Text),
	}
}

// acceptStreamOfNewSlot stores the stream's settings as the first accepted ones, if the slot is new and the role may.
// It also reports whether it has found relay_state.
func (p Pipeline) acceptStreamOfNewSlot(ctx context.Context, made slot.Created, s stream.State) (stateExists bool, err error) {
	err = p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		access, err := state.CheckAccess(ctx, conn)
		stateExists = access.Exists
		if err != nil || !access.Write || made.Existed {
			return err
		}
		_, err = setup.Accept(ctx, conn, p.Slot.Slot, setup.SettingsOf(s))
		return err
	})
	return stateExists, err
}

// peekTimeout bounds the look at a slot's pending WAL.
const peekTimeout = 10 * time.Second

// checkReadable refuses a slot that is older than its publication, as after pg_restore --clean, because PostgreSQL
// cannot decode its WAL. Only decoding proves that. So if the catalog suggests it and the slot is idle, checkReadable
// decodes the first pending transaction. A slot that cannot be read in this way passes.
func (p Pipeline) checkReadable(ctx context.Context, catalog slot.State, of stream.State) error {
	idle := catalog.Slot != nil && !catalog.Slot.Active && catalog.FlushLSN != nil
	younger := func(f finding.Finding) bool { return f.Code == finding.PublicationMaybeYounger }
	if !idle || !slices.ContainsFunc(catalog.Findings(p.Slot), younger) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, peekTimeout)
	defer cancel()
	var halts *finding.Error
	database, err := p.DatabaseFor(ctx)
	if err == nil {
		halts, err = pump.Ahead(ctx, database, p.Slot, *catalog.FlushLSN, of.Rules(p.Subject, 0, 0))
	}
	if err != nil {
		p.Log.Debug("the slot's pending WAL could not be read", "err", err)
	}
	if halts != nil && halts.Code == finding.PublicationMaybeYounger { // a poison event is for run to handle
		return halts
	}
	return nil
}

// slotIsGone reports whether a relay has served the tables, and its slot is missing, invalidated or stale.
func (p Pipeline) slotIsGone(seen servers.Observation) bool {
	s := seen.Slot
	if s == nil {
		return seen.Served(p.Slot)
	}
	ours := s.Database == seen.Database // a slot of this name in another database says nothing about these tables
	unusable := s.Lost() || seen.Stale(p.Slot)
	return seen.Served(p.Slot) && ours && unusable
}

// prepareSuccessor reports whether a new slot can safely replace a missing one, because evidence shows that it misses
// no event. Supervisors run setup at each start, and a new slot would leave out the events since the old one.
//
// There are two safe cases. In a new database, prepareSuccessor removes the slot's record that a schema dump has
// brought along. After a deliberate clean-up, which has dropped the publication too, it creates the slot itself if the
// stream has all rows.
func (p Pipeline) prepareSuccessor(ctx context.Context, catalog slot.State, newest *stream.Message) (safe bool, err error) {
	err = p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		if safe, err = p.isNewDatabase(ctx, conn, catalog); err != nil || !safe {
			return err
		}
		return p.forgetDumpedMark(ctx, conn, catalog)
	})
	if err != nil || safe {
		return safe, err
	}
	if cleanedUp := catalog.Publication == nil && newest != nil; cleanedUp {
		return p.resumeAfterCleanUp(ctx, catalog, newest)
	}
	return false, nil
}

// missingSlotError explains why Setup does not recreate the slot. refusal is why the automatic repair would not do so
// either; zero if that was not asked.
func (p Pipeline) missingSlotError(ctx context.Context, catalog slot.State, refusal healing.Refusal) error {
	if fix := catalog.NameAdvice(p.Slot); fix != "" {
		return &finding.Error{Code: finding.SlotMissing, Fix: fix, Err: fmt.Errorf("slot %q does not exist, and the tables are set up with another", p.Slot.Slot)}
	}
	text := fmt.Sprintf("slot %q is gone: a new one would not deliver the events since then", p.Slot.Slot)
	resetErr := p.resetRefusal(ctx)
	if resetErr == nil {
		text += " (in development, relay setup --reset starts over)"
	}
	if refusal.Rule != "" {
		text += "; a relay would not recreate it either: " + refusal.Text
	}
	fix := cmp.Or(refusal.Fix, "relay repair")
	if other, is := errors.AsType[*otherClusterError](resetErr); is {
		text += "; " + other.Error()
		fix = checkEnvironment + "; if they are right:\n" + fix
	}
	return &finding.Error{Code: finding.SlotMissing, Fix: fix, Err: errors.New(text)}
}

// resumeAfterCleanUp recreates a slot that was dropped with its publication, and reports whether it has done so. It
// runs a repair, and agrees to that only if all rows are in the stream. A table must still have the row of the newest
// message: one that loses its rows cannot show what was committed meanwhile.
func (p Pipeline) resumeAfterCleanUp(ctx context.Context, catalog slot.State, newest *stream.Message) (done bool, err error) {
	hasNewestRow, err := p.hasStateAndRow(ctx, catalog, newest.EventID)
	if err != nil || !hasNewestRow {
		return false, err
	}
	_, done, err = p.Repair(ctx, balance.Repair{Agree: func(plan balance.Plan) (bool, error) {
		nothingMissing := plan.Send == 0 && len(plan.Report.MayBeLost) == 0
		return nothingMissing && plan.Report.Count(balance.Stored) == plan.Report.Rows, nil
	}})
	return done, err
}

// hasStateAndRow reports whether relay_state exists, and a table has a row with this id. The row alone could be that of
// a new database with the same seed ids.
func (p Pipeline) hasStateAndRow(ctx context.Context, catalog slot.State, id string) (found bool, err error) {
	err = p.WithPostgres(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		if access, err := state.CheckAccess(ctx, conn); err != nil || !access.Exists {
			return err
		}
		for _, table := range catalog.Tables {
			events, err := p.candidates(ctx, conn, table, id)
			if err != nil {
				return err
			}
			if len(events) > 0 && events[0].ID == id { // rows with the id in the id column come first
				found = true
			}
		}
		return nil
	})
	return found, err
}
