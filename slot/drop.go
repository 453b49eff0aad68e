package slot

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
)

// DropOptions are the options of Drop.
type DropOptions struct {
	Publication bool // drop the publication, too
	Force       bool // drop the slot even if it has events to deliver: they stay in the table only
}

// Drop drops the slot, and then the publication if asked to. It refuses a slot that is held, that has events to
// deliver, or that is not a relay's (physical, of another plugin or another database). A missing slot is an error,
// unless there is a publication to drop.
func Drop(ctx context.Context, conn *pgx.Conn, cfg Config, o DropOptions) error {
	return drop(ctx, conn, cfg, o, func(s State) error {
		if _, recorded := s.Begin(cfg); !recorded || o.Publication {
			return nil
		}
		// Dropped keeps the automatic repair from recreating the slot. A role that may not write the record can drop
		// the slot all the same.
		_, err := s.changeRecord(ctx, conn, cfg, func(m *Mark) {
			b := m.Slots[cfg.Slot]
			b.Dropped = true
			m.Slots[cfg.Slot] = b
		})
		return err
	})
}

// discard drops a slot that is about to be replaced, or whose creation has failed.
func discard(ctx context.Context, conn *pgx.Conn, cfg Config) error {
	if err := drop(ctx, conn, cfg, DropOptions{Force: true}, func(State) error { return nil }); !errors.Is(err, ErrSlotMissing) {
		return err
	}
	return nil
}

// drop drops the slot unless a refusal applies, and then, if o asks for it, the publication with the record. It calls
// decided once nothing speaks against dropping the slot, just before it does so.
func drop(ctx context.Context, conn *pgx.Conn, cfg Config, o DropOptions, decided func(State) error) error {
	state, err := Inspect(ctx, conn, cfg)
	if err != nil {
		return err
	}
	dropPublication := o.Publication && state.Publication != nil
	if state.Slot == nil && !dropPublication {
		return missing(state, cfg)
	}
	if state.Slot != nil {
		if err := dropSlot(ctx, conn, cfg, state, o.Force, decided); err != nil {
			return err
		}
	}
	if dropPublication {
		name := pgx.Identifier{cfg.Publication}.Sanitize()
		if _, err := conn.Exec(ctx, "DROP PUBLICATION "+name); err != nil {
			return fmt.Errorf("drop publication %s (the slot is dropped): %w", name, err)
		}
		return deleteStateCopy(ctx, conn, cfg, state.Publication)
	}
	return nil
}

// dropSlot drops the slot that state has, unless a refusal applies. force lets it drop one that has events to deliver.
// It calls decided just before the drop.
func dropSlot(
	ctx context.Context, conn *pgx.Conn, cfg Config, state State, force bool, decided func(State) error,
) error {
	if err := refuseDrop(state); err != nil {
		return err
	}
	if !force {
		if err := refuseLoss(ctx, conn, cfg, state); err != nil {
			return err
		}
	}
	if err := decided(state); err != nil {
		return err
	}
	if _, err := conn.Exec(ctx, `SELECT pg_drop_replication_slot($1::name)`, pgx.QueryExecModeExec, cfg.Slot); err != nil {
		return dropFailed(ctx, conn, cfg, err)
	}
	return nil
}

func missing(state State, cfg Config) error {
	return &finding.Error{
		Code: finding.SlotMissing, Err: ErrSlotMissing, Fix: "relay slot list",
		Text: fmt.Sprintf("slot %q does not exist on %s", cfg.Slot, state.Where),
	}
}

// refuse returns the error for a slot that Drop refuses.
func refuse(state State, reason error, fix, text string, args ...any) error {
	text = fmt.Sprintf("slot %q on %s %s", state.Slot.Name, state.Where, fmt.Sprintf(text, args...))
	return &finding.Error{Err: reason, Fix: fix, Text: text}
}

const stopFirst = "stop the relay that holds the slot, then drop the slot"

// refuseDrop returns an error if the slot is not a relay's in this database, or is in use.
func refuseDrop(state State) error {
	s := state.Slot
	byHand := "SELECT pg_drop_replication_slot('" + s.Name + "');  -- only if its owner agrees"
	switch {
	case s.Type != "logical":
		return refuse(state, ErrSlotForeign, byHand, "is a physical slot: it belongs to a standby or a backup")
	case s.Plugin != "pgoutput":
		return refuse(state, ErrSlotForeign, byHand, "is of plugin %s, not pgoutput: it belongs to another program", s.Plugin)
	case s.Database != state.Database:
		return refuse(state, ErrSlotForeign, "connect to that database to drop it", "belongs to database %q", s.Database)
	case s.Active || s.ActivePID != nil:
		return refuse(state, ErrSlotActive, stopFirst, "is in use by %s", s.HeldBy())
	}
	return nil
}

// maxCounted bounds the changes that are read to count a slot's events.
const maxCounted = 10_000

// Pending is the number of events that a slot has yet to deliver.
type Pending struct {
	Events  int64
	AtLeast bool // counting stopped at its limit
}

// Pending counts the events of an inactive slot, without advancing it. The error is the server's if it cannot decode
// them.
func (s State) Pending(ctx context.Context, conn *pgx.Conn, cfg Config) (Pending, error) {
	// Decoding counts as use in the slot's statistics. That would erase the sign by which the next relay finds a
	// recreated slot, so a slot with that sign is read through a copy.
	p, err := countPending(ctx, conn, cfg, s.MovedUnread(cfg))
	if errors.Is(err, errNoCopy) {
		return countPending(ctx, conn, cfg, false)
	}
	return p, err
}

var errNoCopy = errors.New("the server refuses to copy the slot")

// countPending counts the inserts that the slot has yet to deliver, without advancing it. It stops at about maxCounted
// messages, and then sets AtLeast. With inCopy it reads a temporary copy of the slot, and returns errNoCopy if it
// cannot make one.
//
// It drops the copy before the transaction ends, since behind a pooler the session may then be another client's. After
// an error PostgreSQL drops the copy itself.
func countPending(ctx context.Context, conn *pgx.Conn, cfg Config, inCopy bool) (p Pending, err error) {
	err = pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{BeginQuery: "BEGIN READ ONLY; SET LOCAL statement_timeout = '5s'"}, func(tx pgx.Tx) error {
		name := cfg.Slot
		if inCopy {
			const copySQL = `SELECT slot_name::text FROM pg_copy_logical_replication_slot($1::name, ('relay_peek_' || pg_backend_pid())::name, true)`
			if err := tx.QueryRow(ctx, copySQL, pgx.QueryExecModeExec, cfg.Slot).Scan(&name); err != nil {
				return errNoCopy
			}
		}
		err := tx.QueryRow(ctx, `SELECT count(*) FILTER (WHERE get_byte(data, 0) = ascii('I')), count(*) >= $2::int
			FROM pg_logical_slot_peek_binary_changes($1::name, NULL, $2, 'proto_version', '1', 'publication_names', $3)`,
			pgx.QueryExecModeExec, name, maxCounted, pgx.Identifier{cfg.Publication}.Sanitize()).Scan(&p.Events, &p.AtLeast)
		if err == nil && inCopy {
			_, err = tx.Exec(ctx, "SELECT pg_drop_replication_slot($1)", pgx.QueryExecModeExec, name)
		}
		return err
	})
	return p, err
}

// refuseLoss returns an error if the slot still has events to deliver, or if they cannot be counted. If PostgreSQL
// cannot read the slot's WAL through the publication, the slot can deliver none.
func refuseLoss(ctx context.Context, conn *pgx.Conn, cfg Config, state State) error {
	s := state.Slot
	hasUnconfirmedWAL := s.UnconfirmedBytes != nil && *s.UnconfirmedBytes != 0
	if s.Lost() || s.Unfinished() || !hasUnconfirmedWAL {
		return nil
	}
	pending, err := state.Pending(ctx, conn, cfg)
	if sqlState(err) == codeObjectInUse {
		return refuse(state, ErrSlotActive, stopFirst, "is in use")
	}
	publicationTooYoung := sqlState(err) == codeUndefinedObject && state.Publication != nil // for the slot's WAL
	nonePending := err == nil && pending == Pending{}
	if publicationTooYoung || nonePending {
		return nil
	}
	number := fmt.Sprintf("%d events", pending.Events)
	if err != nil {
		number = "an unknown number of events"
	} else if pending.AtLeast {
		number += " or more"
	}
	return refuse(state, ErrSlotUndelivered,
		"run a relay, which delivers them; to drop the slot all the same:\n"+cfg.Command("relay slot drop --force"),
		"has %s to deliver, in %d bytes of WAL: without the slot they are in the table only", number, *s.UnconfirmedBytes)
}

// dropFailed explains why PostgreSQL did not drop the slot: somebody took it or dropped it at the last moment, or
// another error.
func dropFailed(ctx context.Context, conn *pgx.Conn, cfg Config, err error) error {
	if code := sqlState(err); code == codeObjectInUse || code == codeUndefinedObject {
		state, inspectErr := Inspect(ctx, conn, cfg)
		switch {
		case inspectErr != nil:
		case state.Slot == nil:
			return missing(state, cfg)
		default:
			if refused := refuseDrop(state); refused != nil {
				return refused
			}
		}
	}
	return fmt.Errorf("drop slot %q: %w", cfg.Slot, err)
}
