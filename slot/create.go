package slot

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/postgres/pgtext"
	"github.com/relay/relay/outbox"
)

// DefaultCreateTimeout bounds Create where the options do not.
const DefaultCreateTimeout = 60 * time.Second

// cleanupTimeout bounds the clean-up after a failure, which must work even if the caller's context has ended.
const cleanupTimeout = 10 * time.Second

// failoverVersion is the first version with failover slots.
const failoverVersion = 170000

// CreateOptions are the options of Create. The zero value means the documented defaults.
type CreateOptions struct {
	Failover bool          // PostgreSQL copies the slot to standbys (17+)
	Timeout  time.Duration // for creating the slot, and for each step of the count of earlier rows; 0: DefaultCreateTimeout
	// OnWait gets, about once a second, the transactions that the slot waits for, oldest first. It runs on Create's
	// goroutine and must not block. May be nil.
	OnWait func(waitingFor []Transaction)
	// OnCount gets the number of earlier rows so far while a large table is counted. May be nil.
	OnCount func(table outbox.Table, rows int64)
	// OnFirstServed gets the tables that no relay has served before, and a connection that sees their pre-existing
	// rows. Its error becomes Created.EarlierUnknown. May be nil.
	OnFirstServed func(ctx context.Context, rows *pgx.Conn, tables []outbox.Table) error
}

// Created is the result of Create.
type Created struct {
	Existed            bool // a fitting slot and publication existed; see Joined, and CreateOptions.Failover
	PublicationCreated bool
	Joined             []outbox.Table // tables that the existing slot delivers from now on
	// StartLSN is the slot's confirmed LSN. For a new slot that is the consistent point: the slot delivers later
	// commits.
	StartLSN pglogrepl.LSN
	// EarlierRows is the exact number of rows that were committed before the new slot's consistent point: the slot
	// never delivers them. Nil if the slot existed or the rows could not be counted. In tables that joined an existing
	// slot some of the rows may be later ones.
	EarlierRows *int64
	// EarlierUnknown is the reason why the rows could not be counted, for example the missing right to SELECT.
	EarlierUnknown error
	// ResendSQL reinserts the next batch of earlier rows, oldest first, so that the slot delivers them: repeat it until
	// it inserts none. Unlike a repair it also sends rows that the stream has. Empty without such rows, or with several
	// tables. Run it soon: it finds the rows by their xmin, and VACUUM FREEZE makes delivered rows look as old. It is a
	// DELETE and an INSERT, so triggers fire and foreign keys cascade. It does not keep a transaction's order.
	ResendSQL string
	// Unrecorded is set if the slot's begin could not be recorded. It says how to get the privilege for that.
	Unrecorded string
	// MarkSQL is set with Unrecorded: a statement with which the publication's owner records the begin.
	//
	// Deprecated: Follow Unrecorded, and call Create again.
	MarkSQL string
}

// Create creates the publication, if it is missing, and then the slot. It refuses everything that exists and does not
// fit (*finding.UnfitError), and also a slot without its publication, since that slot has lost events. A fitting pair
// that exists already is no error, and gets the tables that it lacks. Create records where a new slot begins, and
// counts the earlier rows. cc must come from pgx.ParseConfig and lead directly to PostgreSQL, not to a pooler.
//
// A slot is ready only when all write transactions that run at its creation have ended. If that takes longer than the
// timeout, or ctx ends, Create cancels the server's work and removes what it has created. If it cannot, the error names
// what is left. Of concurrent calls for the same names one creates the slot; the others find it, or are refused while
// it is being created.
func Create(ctx context.Context, cc *pgx.ConnConfig, cfg Config, o CreateOptions) (Created, error) {
	c, bounded, done, err := startCreation(ctx, cc, cfg, o)
	if err != nil {
		return Created{}, err
	}
	defer done()
	created, err := c.precheck()
	if err != nil {
		return created, err
	}
	if !created.Existed {
		return c.createNew(ctx, bounded)
	}
	if o.Failover {
		if err := c.setFailover(bounded); err != nil {
			return created, err
		}
	}
	err = c.join(ctx, bounded, &created)
	return created, err
}

// createNew is Create for a slot that does not exist yet. bounded limits the steps until the slot is ready and
// inspected.
func (c *creation) createNew(ctx, bounded context.Context) (created Created, err error) {
	if created.PublicationCreated, err = c.ensurePublication(bounded); err != nil {
		return Created{}, err
	}
	ready, err := c.makeSlot(bounded)
	if sqlState(err) == codeDuplicateObject {
		return c.overtaken(bounded, created.PublicationCreated)
	}
	if err != nil {
		return Created{}, c.undo(ctx, created.PublicationCreated, err)
	}
	defer ready.release()
	created.StartLSN = ready.consistent
	begin, err := c.inspectNewSlot(bounded, ready.consistent)
	if err != nil {
		// The slot stays. A later call of Create finds it, and records its begin.
		return created, fmt.Errorf("note where the new slot begins: %w", err)
	}
	err = c.recordAndCount(ctx, &created, begin, ready.snapshot)
	return created, err
}

// inspectNewSlot renews c.state after the slot's creation, and returns the begin to record for its consistent point.
// That begin has a gap if a relay has served the tables before. c.unserved gets the tables that none has served.
func (c *creation) inspectNewSlot(ctx context.Context, consistent pglogrepl.LSN) (begin Begin, err error) {
	// c.state is still the inspection from before the slot's creation.
	servedBefore := c.state.Served(c.cfg)
	firstInspected := c.state.At
	tables, _ := c.state.names(c.cfg)
	c.unserved = c.state.unserved(tables)

	if c.state, err = Inspect(ctx, c.conn, c.cfg); err != nil {
		return Begin{}, err
	}
	c.state.accounted = true // the rows of children that were published late count as rows from before the slot
	// The record's copy in relay_state can outlive a dropped publication. It is read only while there is a publication,
	// so the first inspection has not seen it.
	if since := c.state.ServedSince(c.cfg); !since.IsZero() && since.Before(firstInspected) {
		servedBefore = true
		c.unserved = c.state.unserved(tables)
	}
	begin = c.state.beginAt(consistent, servedBefore)
	begin.Start = begin.LSN
	begin.StartPublication = c.publication
	return begin, nil
}

// recordAndCount records the begin of a new slot, and counts the earlier rows in its snapshot. If there are none and no
// gap either, nobody has to look after them, so it then records the begin as settled. The results go into created.
func (c *creation) recordAndCount(ctx context.Context, created *Created, begin Begin, snapshot string) error {
	// The begin is recorded before the count, which can take long. Until then the record may describe an earlier slot.
	if err := c.changeRecord(ctx, created, func(m *Mark) { c.state.setBegin(c.cfg, m, begin) }); err != nil {
		return err
	}
	c.countEarlier(ctx, snapshot, created)
	empty := created.EarlierRows != nil && *created.EarlierRows == 0
	if begin.Gap || !empty {
		return nil
	}
	begin.Settled = true
	return c.changeRecord(ctx, created, func(m *Mark) {
		gapDuringCount := m.Slots[c.cfg.Slot].open()
		if !gapDuringCount {
			c.state.setBegin(c.cfg, m, begin)
		}
	})
}

// changeRecord applies a change. If the role may not write it, it says so in created.
func (c *creation) changeRecord(ctx context.Context, created *Created, change func(*Mark)) (err error) {
	created.Unrecorded = ""
	if created.MarkSQL, err = c.state.changeRecord(ctx, c.conn, c.cfg, change); created.MarkSQL != "" {
		created.Unrecorded = c.state.GrantAdvice(c.cfg)
	}
	return err
}

// creation is one call of Create or Replace; owned by its goroutine.
type creation struct {
	cc        *pgx.ConnConfig
	cfg       Config
	opts      CreateOptions
	temporary bool           // the slot ends with its session
	started   time.Time      // of the call, for the error of a timeout
	conn      *pgx.Conn      // not for replication
	state     State          // from the last Inspect
	waiting   []Transaction  // the running write transactions at the last report, for the error of a timeout
	unserved  []outbox.Table // the tables that no relay had served before this call, for OnFirstServed

	publication uint32 // the OID that ensurePublication has waited for
}

// startCreation connects, and inspects the server. bounded ends after the timeout of the options, and done closes the
// connection.
func startCreation(
	ctx context.Context, cc *pgx.ConnConfig, cfg Config, o CreateOptions,
) (c *creation, bounded context.Context, done func(), err error) {
	if err := cfg.Validate(); err != nil {
		return nil, nil, nil, err
	}
	if o.Timeout <= 0 {
		o.Timeout = DefaultCreateTimeout
	}
	cc = cc.Copy()
	// One session waits for old transactions, and another holds the snapshot.
	pgtext.SetOnConnect(&cc.Config, pgtext.Baseline+pgtext.Unlimited)
	c = &creation{cc: cc, cfg: cfg, opts: o, started: time.Now()}
	bounded, cancel := context.WithTimeout(ctx, o.Timeout)
	if c.conn, err = pgx.ConnectConfig(bounded, cc); err != nil {
		cancel()
		return nil, nil, nil, fmt.Errorf("connect: %w", err)
	}
	stopKeepAlive := pgtext.KeepAlive(c.conn.PgConn())
	done = func() {
		closeConn(ctx, c.conn)
		stopKeepAlive()
		cancel()
	}
	if c.state, err = Inspect(bounded, c.conn, cfg); err != nil {
		done()
		return nil, nil, nil, err
	}
	c.state.joining = true // the tables that are about to be published count as served
	return c, bounded, done, nil
}

// setFailover lets PostgreSQL copy an existing slot to its standbys.
func (c *creation) setFailover(ctx context.Context) error {
	if c.state.Slot.isFailover() {
		return nil
	}
	repl, err := c.replication(ctx)
	if err != nil {
		return err
	}
	defer closeConn(ctx, repl)
	err = repl.Exec(ctx, "ALTER_REPLICATION_SLOT "+c.cfg.Slot+" (FAILOVER true)").Close()
	if IsActive(err) {
		return &finding.Error{Err: ErrSlotActive, Fix: "stop the relay, then run this again", Text: fmt.Sprintf("slot %q is in use", c.cfg.Slot)}
	}
	return err
}

// precheck judges whether Create can go on from the inspected state. It returns Existed if slot and publication are
// ready, and a zero value if the slot must be created. Every failure that Create does not mend itself is an error, and
// so are two warnings: that the role cannot create the publication, and that the slot is still being created.
func (c *creation) precheck() (Created, error) {
	s := c.state
	if c.opts.Failover && s.ServerVersion < failoverVersion {
		return Created{}, fmt.Errorf("slot %q on %s, version %d: %w", c.cfg.Slot, s.Where, s.ServerVersion/10000, ErrFailoverVersion)
	}
	var unfit finding.List
	for _, f := range append(s.Findings(c.cfg), s.JudgeRights(c.cfg)...) {
		mendedByCreate := f.Code == finding.SlotMissing || f.Code == finding.TableNotPublished ||
			f.Code == finding.PublicationMissing && s.Slot == nil
		blocks := f.Level == finding.Fail || f.Code == finding.RoleCannotPublish || f.Code == finding.SlotUnfinished
		if blocks && !mendedByCreate {
			f.Level = finding.Fail
			unfit = append(unfit, f)
		}
	}
	if err := unfit.Err(); err != nil {
		return Created{}, err
	}
	if s.Slot == nil {
		return Created{}, nil
	}
	return Created{Existed: true, StartLSN: *s.Slot.ConfirmedFlushLSN}, nil
}

// ensurePublication creates the publication, or adds the missing tables to an existing one. It then waits until all
// transactions that are older than the publication have ended, and sets c.publication to its OID. The new slot would
// wait for them anyway. Because of the wait here, the slot's catalog_xmin proves that the publication is older.
func (c *creation) ensurePublication(ctx context.Context) (made bool, err error) {
	if c.state.Publication == nil {
		made, err = c.createPublication(ctx)
	} else {
		_, err = c.publish(ctx)
	}
	if err != nil {
		return false, err
	}
	if err := c.outlastPublication(ctx); err != nil {
		return false, c.undo(ctx, made, c.failed(ctx, "wait for older transactions", err))
	}
	return made, nil
}

// createPublication creates the publication. If another call was faster, it renews c.state and checks that instead.
func (c *creation) createPublication(ctx context.Context) (made bool, err error) {
	_, err = c.conn.Exec(ctx, c.state.publicationSQL(c.cfg))
	if err == nil {
		return true, nil
	}
	const uniqueViolation = "23505" // on the catalog, if the other CREATE PUBLICATION had not committed yet
	anotherCallWasFaster := sqlState(err) == codeDuplicateObject || sqlState(err) == uniqueViolation
	if !anotherCallWasFaster {
		return false, fmt.Errorf("create publication %s: %w", pgx.Identifier{c.cfg.Publication}.Sanitize(), err)
	}
	if c.state, err = Inspect(ctx, c.conn, c.cfg); err != nil {
		return false, err
	}
	_, err = c.precheck()
	return false, err
}

// outlastPublication waits until the publication is older than all running transactions, and sets c.publication to its
// OID.
func (c *creation) outlastPublication(ctx context.Context) error {
	return c.poll(ctx, func() (bool, error) {
		var older *bool
		err := c.conn.QueryRow(ctx, `
			SELECT p.oid, `+publicationOlder("pg_snapshot_xmin(pg_current_snapshot())::xid")+`
			FROM pg_publication p WHERE p.pubname = $1::name`, pgx.QueryExecModeExec, c.cfg.Publication).Scan(&c.publication, &older)
		return older != nil && *older, err
	})
}

// overtaken returns the result of Create when somebody else has created the slot at the same moment. That slot counts
// as an existing one, unless it may be older than the publication that this call has made: then it may not be able to
// deliver its first events.
func (c *creation) overtaken(ctx context.Context, madePublication bool) (created Created, err error) {
	if c.state, err = Inspect(ctx, c.conn, c.cfg); err != nil {
		return Created{}, err
	}
	if created, err = c.precheck(); err != nil {
		return Created{}, err
	}
	if madePublication && !c.state.Publication.OlderThanSlot {
		cause := fmt.Errorf("another client created slot %q on %s at the same moment, perhaps before its publication",
			c.cfg.Slot, c.state.Where)
		return Created{}, leftover(cause, "publication "+pgx.Identifier{c.cfg.Publication}.Sanitize(), c.cfg.repair())
	}
	created.PublicationCreated = madePublication
	return created, nil
}
