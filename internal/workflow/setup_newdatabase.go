package workflow

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// unwrittenSQL reports whether a table, with its partitions and children, has never held a row. Being empty proves
// nothing, because an application may delete its rows at once. But an INSERT leaves a page, a VACUUM that removes the
// page sets reltuples, and TRUNCATE or a rewrite assigns a new file.
const unwrittenSQL = `WITH RECURSIVE tree (relid) AS (SELECT $1::oid UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = relid)
	SELECT coalesce(bool_and(pg_relation_size(oid) = 0 AND reltuples < 0 AND relfilenode = oid), false)
	FROM tree JOIN pg_class ON oid = relid WHERE relkind <> 'p'`

// isNewDatabase reports whether no event can have been committed in this database, whatever the stream or a
// publication's comment say: they tell of an earlier database, or of the one whose schema was dumped.
//
// It takes three signs: no other slot uses the publication, relay_state knows nothing of this slot, and no table has
// ever held a row.
func (p Pipeline) isNewDatabase(ctx context.Context, conn *pgx.Conn, catalog slot.State) (bool, error) {
	if others, err := p.otherSlots(ctx, conn, catalog); err != nil || others != nil {
		return false, err
	}
	access, err := state.CheckAccess(ctx, conn)
	if err != nil || access.Exists && !access.Read {
		return false, err
	}
	if access.Exists { // a full dump has the state, and its tables may have been emptied before it
		var known bool
		err := conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM relay_state.slots WHERE slot = $1)`, pgx.QueryExecModeExec, p.Slot.Slot).Scan(&known)
		if err != nil || known {
			return false, err
		}
	}
	for _, table := range catalog.Tables {
		var unwritten bool
		if err := conn.QueryRow(ctx, unwrittenSQL, pgx.QueryExecModeExec, table.OID).Scan(&unwritten); err != nil || !unwritten {
			return false, err
		}
	}
	return len(catalog.Tables) > 0, nil // without any table there is no evidence
}

// otherSlots returns the other slots of this database that use the publication.
func (p Pipeline) otherSlots(ctx context.Context, conn *pgx.Conn, catalog slot.State) (names []string, err error) {
	if catalog.Publication == nil {
		return nil, nil
	}
	err = conn.QueryRow(ctx, `SELECT array_agg(slot_name::text) FROM pg_replication_slots
		WHERE database = current_database() AND slot_name = ANY ($1::text[]) AND slot_name <> $2::name`,
		pgx.QueryExecModeExec, slices.Collect(maps.Keys(catalog.Publication.Mark().Slots)), p.Slot.Slot).Scan(&names)
	return names, err
}

// forgetDumpedMark clears the publication's comment in a new database, if it says that relay has served the tables. A
// schema dump has brought that record along from another database.
func (p Pipeline) forgetDumpedMark(ctx context.Context, conn *pgx.Conn, catalog slot.State) error {
	if catalog.ServedSince(p.Slot).IsZero() {
		return nil
	}
	statement := "COMMENT ON PUBLICATION " + pgx.Identifier{p.Slot.Publication}.Sanitize() + " IS NULL;"
	_, err := conn.Exec(ctx, statement)
	if errors.Is(state.Classify(err), state.ErrDenied) {
		return &finding.Error{
			Code: finding.SlotMissing, Err: err, Fix: statement + "  -- as its owner",
			Text: fmt.Sprintf("publication %q has the record of another database in its comment, and belongs to another role", p.Slot.Publication),
		}
	}
	return err
}

// warnRepeatedIDs warns if the sequence of a serial id has begun again: it is behind the id of newest, the stream's
// newest message, so new events would repeat ids that the stream has.
func (p Pipeline) warnRepeatedIDs(ctx context.Context, newest *stream.Message) {
	if newest == nil || !newest.Of(p.Slot.Slot) {
		return
	}
	newestID, err := strconv.ParseInt(newest.EventID, 10, 64)
	if err != nil {
		return
	}
	issued, forgotten, err := p.readIDSequence(ctx)
	if err != nil {
		p.Log.Debug("the id's sequence could not be checked", "err", err)
		return
	}
	if issued == nil {
		return
	}
	// A sequence that stands exactly at the stream's id is the normal state, unless the database has forgotten the
	// set-up that sent this id.
	begunAgain := *issued < newestID || *issued == newestID && forgotten
	if !begunAgain {
		return
	}
	fix := "advance the sequence past the stream's ids"
	if p.resetRefusal(ctx) == nil {
		fix = "relay setup --reset  # in development; otherwise " + fix
	}
	p.Log.Warn("serial ids may have begun again: new events would be taken for the stream's old ones", "code", finding.IDNotUUID,
		"reason", fmt.Sprintf("the sequence is at %d, and stream %s already has an event with id %d", *issued, p.Stream, newestID), "fix", fix)
}

// readIDSequence returns the last value of the id column's sequence; nil unless there is one table, with a sequence
// that the role can read. forgotten means that the database has no trace of a set-up: no publication, and nothing
// stored.
func (p Pipeline) readIDSequence(ctx context.Context) (issued *int64, forgotten bool, err error) {
	err = p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		catalog, err := slot.Inspect(ctx, conn, p.Slot)
		if err != nil || len(catalog.Tables) != 1 { // several tables need UUIDs
			return err
		}
		forgotten = catalog.Publication == nil && !p.Stored.Found()
		return conn.QueryRow(ctx, `SELECT max(coalesce(pg_sequence_last_value(name::regclass), 0))
			FROM pg_get_serial_sequence($1, $2) AS name WHERE has_sequence_privilege(name, 'SELECT, USAGE')`,
			pgx.QueryExecModeExec, catalog.Tables[0].Name.SQL(), p.Slot.Layout.Column(outbox.ColumnID)).Scan(&issued)
	})
	return issued, forgotten, err
}
