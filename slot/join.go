package slot

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
)

// tablesSQL returns the names of the relay's tables for a new publication.
func (s State) tablesSQL(cfg Config) string {
	var names []string
	for cfg := range s.Each(cfg) {
		names = append(names, cfg.Table.SQL())
	}
	return strings.Join(names, ", ")
}

// publish adds to the publication the tables that it lacks.
func (c *creation) publish(ctx context.Context) (added []outbox.Table, err error) {
	for cfg, state := range c.state.Each(c.cfg) {
		if !state.Table.HoldsRows() || state.Table.Published {
			continue
		}
		statement := "ALTER PUBLICATION " + pgx.Identifier{c.cfg.Publication}.Sanitize() + " ADD TABLE " + cfg.Table.SQL()
		_, err := c.conn.Exec(ctx, statement)
		if err != nil && sqlState(err) != codeDuplicateObject { // else another call was faster
			failed := &finding.Error{
				Code: finding.TableNotPublished, Err: err,
				Text: fmt.Sprintf("cannot add table %s to publication %q: %s", cfg.Table, c.cfg.Publication, reason(err)),
			}
			if sqlState(err) == codeInsufficientPrivilege {
				failed.Fix = statement + ";  -- as the owner of both\n" + c.cfg.Command("relay slot create")
				// A leader must find the table in the record before its first row. This role could not record it, so
				// the owner must do both steps.
				if !c.state.Publication.MayRecord() {
					failed.Fix = c.cfg.Command("relay slot create") + "  # as the owner of both"
				}
			}
			return nil, failed
		}
		added = append(added, cfg.Table)
	}
	return added, nil
}

// join lets an existing slot deliver the tables that it does not deliver yet. It announces and publishes them, counts
// their rows, and records since when they are served. It also records the begin of a slot that has none. The results go
// into created. bounded limits the steps before the count.
//
// The rows that the tables already have may never come through the slot. Until somebody has looked after them,
// retention keeps all rows that were created before the tables joined.
func (c *creation) join(ctx, bounded context.Context, created *Created) error {
	if err := c.announce(bounded); err != nil {
		return err
	}
	added, err := c.publish(bounded)
	if err != nil {
		return err
	}
	record := c.state.Publication.Mark()
	begin, recorded := c.state.Begin(c.cfg)
	for cfg := range c.state.Each(c.cfg) {
		_, served := record.Tables[cfg.Table.String()]
		newToRecord := recorded && !served
		if newToRecord || slices.Contains(added, cfg.Table) {
			created.Joined = append(created.Joined, cfg.Table)
		}
	}
	c.unserved = c.state.unserved(created.Joined)
	// A slot without a record, whose publication has more than INSERT, was another program's, so relay has served none
	// of its tables. With a publication like relay's own, the slot may only have lost its record.
	if !recorded && c.state.Publication.moreOperations() != "" {
		all, _ := c.state.names(c.cfg)
		c.unserved = c.state.unserved(all)
	}
	switch {
	case !recorded: // somebody else created the slot: present rows may be older
		begin = c.state.beginAt(created.StartLSN, c.state.Served(c.cfg))
	case len(created.Joined) == 0:
		return nil
	}
	// A transaction that is still running may have inserted rows before they were published. The count must see them.
	if len(added) > 0 {
		if err := c.outlast(bounded); err != nil {
			return c.failed(bounded, "wait for older transactions", err)
		}
	}
	if c.state, err = Inspect(bounded, c.conn, c.cfg); err != nil {
		return err
	}
	var rows int64
	options := pgx.TxOptions{BeginQuery: "BEGIN; SET LOCAL row_security = off"} // a policy must not hide rows from the count
	errCount := pgx.BeginTxFunc(ctx, c.conn, options, func(pgx.Tx) (err error) {
		rows, err = c.countRows(ctx, created.Joined)
		return err
	})
	empty := errCount == nil && rows == 0
	err = c.changeRecord(ctx, created, func(m *Mark) {
		b, has := m.Slots[c.cfg.Slot]
		switch {
		case !has:
			b = begin
		case !recorded:
			return // the slot's creator was faster
		}
		// The begin's time moves to the present, since earlier rows of the new tables may not come through the slot. It
		// stays settled only if they have none. A gap that was settled is cleared first, or it would open again when
		// Settled becomes false.
		b.Gap = b.open()
		b.At = c.state.At
		b.Settled = b.Settled && empty
		for _, table := range added {
			if empty { // a table that returns without rows leaves no gap
				delete(b.Identity.Members, table.String())
			}
		}
		c.state.setBegin(c.cfg, m, b)
	})
	if err != nil || len(created.Joined) == 0 {
		return err
	}
	// The owner's statement must also make a running leader decide again about the tables.
	if created.MarkSQL != "" {
		statement := invalidateSQL(c.cfg, c.state.Publication)
		if c.state.ignoresInvalidation() {
			statement = c.state.invalidateTablesSQL(created.Joined)
		}
		created.MarkSQL += "\n" + statement
	}
	created.EarlierUnknown = errCount
	if errCount == nil {
		created.EarlierRows = &rows
	}
	return nil
}

// announce adds the tables to the slot's record before they are published, so that a running leader finds them there at
// their first row. The leader may already have decided to skip the rows of a table that is published by now, so
// announce then makes it decide again. A role that cannot write the record does nothing.
func (c *creation) announce(ctx context.Context) error {
	if !c.state.Publication.MayRecord() {
		return nil
	}
	record := c.state.Publication.Mark()
	served, _ := record.serves(c.cfg.Slot)
	var skipped []outbox.Table // published but not yet served, so a leader may be passing over their rows
	for _, t := range c.state.Tables {
		_, announced := served[t.Name.String()]     // the first step of a join records this
		_, joined := record.Tables[t.Name.String()] // and the last step this
		// An earlier call may have ended after it had announced the table, and before it had told the leader. The
		// publication's owner can tell the leader again without harm. Any other role would have to record a gap,
		// although it may only have waited for the owner to publish the announced table.
		tellAgain := !joined && c.state.Publication.MayComment
		if t.Published && (!announced || tellAgain) {
			skipped = append(skipped, t.Name)
		}
	}
	if err := c.state.Record(ctx, c.conn, c.cfg, ""); err != nil || len(skipped) == 0 {
		return err
	}
	leader, err := HolderPID(ctx, c.conn, c.cfg.Slot)
	if err == nil && leader != 0 {
		err = c.endSkipping(ctx, skipped)
	}
	if err != nil {
		return fmt.Errorf("announce the tables to the leader: %w", err)
	}
	return nil
}

// endSkipping makes the leader decide again whether to skip the rows of the tables, by having pgoutput resend their
// Relation messages. A role without the privileges for that records a gap instead, because the leader then goes on
// skipping the rows until its next check of the catalog.
func (c *creation) endSkipping(ctx context.Context, tables []outbox.Table) error {
	switch {
	case !c.state.Publication.MayComment: // the role does not own the publication, so it records the gap below
	case c.state.ignoresInvalidation():
		// This can wait for a VACUUM, so it must not hold the record's lock.
		if _, err := c.conn.Exec(ctx, c.state.invalidateTablesSQL(tables)); sqlState(err) != codeInsufficientPrivilege {
			return err
		}
	default:
		return updateRecord(ctx, c.conn, c.cfg, func(p *Publication, m *Mark) error { return c.invalidate(ctx, p, m) })
	}
	return c.state.Record(ctx, c.conn, c.cfg, "a table joined while the leader was skipping its rows")
}

// invalidate makes pgoutput resend its Relation messages, by an ALTER PUBLICATION that changes no option. That gives
// the publication's row a new xmin, which would count as a change of its options and break continuity. So each slot in
// m that has recorded the previous xmin gets the new one.
func (c *creation) invalidate(ctx context.Context, before *Publication, m *Mark) error {
	if _, err := c.conn.Exec(ctx, invalidateSQL(c.cfg, before)); err != nil {
		return err
	}
	after, err := readPublication(ctx, c.conn, c.cfg)
	if err != nil {
		return err
	}
	for slot, b := range m.Slots {
		if b.Identity.Options == before.details.Xmin {
			b.Identity.Options = after.details.Xmin
			m.Slots[slot] = b
		}
	}
	return nil
}

// invalidateSQL returns a statement that sets an option of the publication to its present value. That invalidates
// pgoutput's cache, so a Relation message precedes the next row of each table.
func invalidateSQL(cfg Config, p *Publication) string {
	return fmt.Sprintf("ALTER PUBLICATION %s SET (publish_via_partition_root = %t);",
		pgx.Identifier{cfg.Publication}.Sanitize(), p.ViaRoot)
}

// ignoresInvalidation reports whether invalidateSQL has no effect: in PostgreSQL 14, pgoutput only follows that of
// single tables.
func (s State) ignoresInvalidation() bool { return s.Publication.AllTables && s.ServerVersion < 150000 }

// invalidateTablesSQL returns a statement that makes pgoutput resend the Relation messages of some tables. It runs an
// ALTER TABLE without effect on each of them, and on their partitions and children: it resets a storage parameter that
// no table has.
func (s State) invalidateTablesSQL(tables []outbox.Table) string {
	var oids []uint32
	for _, t := range s.Tables {
		if slices.Contains(tables, t.Name) {
			oids = append(append(oids, t.OID), t.Partitions...)
			for _, child := range t.Children {
				oids = append(oids, child.OID)
			}
		}
	}
	list := make([]string, len(oids))
	for i, oid := range oids {
		list[i] = strconv.FormatUint(uint64(oid), 10)
	}
	return "DO $$DECLARE t regclass; BEGIN FOR t IN SELECT oid FROM pg_class WHERE relkind = 'r' AND oid = ANY ('{" + strings.Join(list, ",") +
		"}') LOOP EXECUTE format('ALTER TABLE %s RESET (relay_unused)', t); END LOOP; END$$;"
}

// outlast waits until all transactions have ended that run now.
func (c *creation) outlast(ctx context.Context) error {
	var next string
	err := c.conn.QueryRow(ctx, `SELECT pg_snapshot_xmax(pg_current_snapshot())::text`, pgx.QueryExecModeExec).Scan(&next)
	if err != nil {
		return err
	}
	return c.poll(ctx, func() (ended bool, err error) {
		err = c.conn.QueryRow(ctx, `SELECT pg_snapshot_xmin(pg_current_snapshot()) >= $1::text::xid8`,
			pgx.QueryExecModeExec, next).Scan(&ended)
		return ended, err
	})
}
