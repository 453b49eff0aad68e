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
		anotherCallWasFaster := sqlState(err) == codeDuplicateObject
		if err != nil && !anotherCallWasFaster {
			return nil, c.publishFailed(cfg.Table, statement, err)
		}
		added = append(added, cfg.Table)
	}
	return added, nil
}

// publishFailed explains the error of the statement that adds a table to the publication. Only a missing privilege has
// a fix.
func (c *creation) publishFailed(table outbox.Table, statement string, err error) error {
	failed := &finding.Error{
		Code: finding.TableNotPublished, Err: err,
		Text: fmt.Sprintf("cannot add table %s to publication %q: %s", table, c.cfg.Publication, reason(err)),
	}
	if sqlState(err) != codeInsufficientPrivilege {
		return failed
	}
	if c.state.Publication.MayRecord() {
		failed.Fix = statement + ";  -- as the owner of both\n" + c.cfg.Command("relay slot create")
	} else {
		// A leader must find the table in the record before its first row. This role could not record it, so the owner
		// must do both steps.
		failed.Fix = c.cfg.Command("relay slot create") + "  # as the owner of both"
	}
	return failed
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
	begin, recorded := c.state.Begin(c.cfg)
	created.Joined = c.joiningTables(added, recorded)
	c.unserved = c.neverServed(created.Joined, recorded)
	if recorded && len(created.Joined) == 0 {
		return nil
	}
	if !recorded { // somebody else created the slot: present rows may be older
		begin = c.state.beginAt(created.StartLSN, c.state.Served(c.cfg))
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
	rows, errCount := c.countJoined(ctx, created.Joined)
	outcome := joinOutcome{begin: begin, wasRecorded: recorded, added: added, empty: errCount == nil && rows == 0}
	err = c.changeRecord(ctx, created, func(m *Mark) { c.recordJoin(m, outcome) })
	if err != nil || len(created.Joined) == 0 {
		return err
	}
	if created.MarkSQL != "" { // the owner's statement must also make a running leader decide again about the tables
		created.MarkSQL += "\n" + c.resendRelationsSQL(created.Joined)
	}
	created.EarlierUnknown = errCount
	if errCount == nil {
		created.EarlierRows = &rows
	}
	return nil
}

// joiningTables returns the tables that the slot delivers only from now on: those that were just added to the
// publication and, if the slot's begin is recorded, those that the record lacks.
func (c *creation) joiningTables(added []outbox.Table, recorded bool) (tables []outbox.Table) {
	record := c.state.Publication.Mark()
	for cfg := range c.state.Each(c.cfg) {
		_, served := record.Tables[cfg.Table.String()]
		newToRecord := recorded && !served
		if newToRecord || slices.Contains(added, cfg.Table) {
			tables = append(tables, cfg.Table)
		}
	}
	return tables
}

// neverServed returns those of the joining tables that no relay has served. recorded tells whether the slot's begin is
// recorded. If the slot was another program's, it considers all tables.
func (c *creation) neverServed(joining []outbox.Table, recorded bool) []outbox.Table {
	// With a publication like relay's own, which has only INSERT, the slot may only have lost its record.
	ofAnotherProgram := !recorded && c.state.Publication.moreOperations() != ""
	if ofAnotherProgram {
		all, _ := c.state.names(c.cfg)
		return c.state.unserved(all)
	}
	return c.state.unserved(joining)
}

// countJoined counts the present rows of the tables, and fails if a row security policy would hide some.
func (c *creation) countJoined(ctx context.Context, tables []outbox.Table) (rows int64, err error) {
	options := pgx.TxOptions{BeginQuery: "BEGIN; SET LOCAL row_security = off"}
	err = pgx.BeginTxFunc(ctx, c.conn, options, func(pgx.Tx) (err error) {
		rows, err = c.countRows(ctx, tables)
		return err
	})
	return rows, err
}

// joinOutcome is what join has done and found before it changes the record.
type joinOutcome struct {
	begin       Begin          // to use if the record has none
	wasRecorded bool           // the record had a begin when join started
	added       []outbox.Table // to the publication
	empty       bool           // the joining tables were counted, and have no rows
}

// recordJoin records in m that tables have joined the slot. Their earlier rows may not come through the slot, so the
// time of its begin moves to the present, and the begin stays settled only if there are no such rows.
func (c *creation) recordJoin(m *Mark, o joinOutcome) {
	b, isRecorded := m.Slots[c.cfg.Slot]
	if isRecorded && !o.wasRecorded { // the slot's creator was faster
		return
	}
	if !isRecorded {
		b = o.begin
	}
	b.Gap = b.open() // a settled gap must not open again if Settled becomes false
	b.At = c.state.At
	b.Settled = b.Settled && o.empty
	if o.empty { // a table that returns without rows leaves no gap, so its former catalog row is forgotten
		for _, table := range o.added {
			delete(b.Identity.Members, table.String())
		}
	}
	c.state.setBegin(c.cfg, m, b)
}

// resendRelationsSQL returns the statement that makes this server's pgoutput resend the tables' Relation messages.
func (c *creation) resendRelationsSQL(tables []outbox.Table) string {
	if c.state.ignoresInvalidation() {
		return c.state.invalidateTablesSQL(tables)
	}
	return invalidateSQL(c.cfg, c.state.Publication)
}

// announce adds the tables to the slot's record before they are published, so that a running leader finds them there at
// their first row. The leader may already have decided to skip the rows of a table that is published by now, so
// announce then makes it decide again. A role that cannot write the record does nothing.
func (c *creation) announce(ctx context.Context) error {
	if !c.state.Publication.MayRecord() {
		return nil
	}
	skipped := c.maybeSkipped()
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

// maybeSkipped returns the tables that are published but not yet served, so that a leader may be passing over their
// rows.
func (c *creation) maybeSkipped() (skipped []outbox.Table) {
	record := c.state.Publication.Mark()
	served, _ := record.serves(c.cfg.Slot)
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
	return skipped
}

// endSkipping makes the leader decide again whether to skip the rows of the tables, by having pgoutput resend their
// Relation messages. A role without the privileges for that records a gap instead, because the leader then goes on
// skipping the rows until its next check of the catalog.
func (c *creation) endSkipping(ctx context.Context, tables []outbox.Table) error {
	const gap = "a table joined while the leader was skipping its rows"
	ownsPublication := c.state.Publication.MayComment
	if !ownsPublication {
		return c.state.Record(ctx, c.conn, c.cfg, gap)
	}
	if !c.state.ignoresInvalidation() {
		return updateRecord(ctx, c.conn, c.cfg, func(p *Publication, m *Mark) error { return c.invalidate(ctx, p, m) })
	}
	// Each table must be altered instead. That can wait for a VACUUM, so it must not hold the record's lock.
	_, err := c.conn.Exec(ctx, c.state.invalidateTablesSQL(tables))
	if sqlState(err) == codeInsufficientPrivilege {
		return c.state.Record(ctx, c.conn, c.cfg, gap)
	}
	return err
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
