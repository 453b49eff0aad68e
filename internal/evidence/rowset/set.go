// Package rowset reads outbox tables: first the ids of the selected rows, which it sorts on disk so that memory does
// not grow with the table, and then, for the few that a caller asks about, whole rows as events.
//
// It knows nothing of the ledger's entries or of the stream. Package reconcile compares a [Set] with those.
//
// # Tests
//
// Most of its tests are in other packages (RELAY_TEST_RUN=long adds the slow ones):
//
//	go test ./test/evidence ./test/retention ./balance
package rowset

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/postgres/pgtext"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// Query selects rows. The zero value reads all, without a snapshot.
type Query struct {
	// Filter returns an SQL condition on the rows of a table. Nil or "": all rows.
	Filter func(Table) string
	// Indexed says that an index serves Filter, so that no other row is read.
	Indexed bool
	// SameIDs also reads the rows outside Filter that have a selected row's id, since a receipt may be theirs.
	SameIDs bool
	// Scan has read all rows already.
	Scan *Scan
	// Consistent reads all rows from one snapshot, Snapshot if that names an exported one. Otherwise each piece of a
	// table has its own snapshot, and a row that is updated meanwhile can be left out.
	Consistent bool
	Snapshot   string
	// Brief ends that snapshot as soon as the ids are read. A later query for a row that has changed since returns
	// [ErrChanged].
	Brief bool

	Background bool // fail rather than use more memory
	Progress   Progress
}

// Set holds the ids of the rows that a query has selected. It belongs to one goroutine.
type Set struct {
	Tables      []Table
	Now         time.Time     // by PostgreSQL's clock; all transactions that committed before were read
	End         pglogrepl.LSN // the commit records of all rows lie before
	CommitTimes bool          // track_commit_timestamp is on
	Created     ledger.Span   // has the created_at of the selected rows
	Undated     bool          // one of them has none
	Blocks      int64         // that were read for them, about
	Unique      bool          // an index lets no two rows share an id

	query    Query
	slot     slot.Config
	conn     *pgx.Conn  // holds the snapshot, if there is one
	guard    *lockGuard // of that snapshot
	rows     *extsort.Sorter[Row]
	selected keyFilter // has the ids of the selected rows, and those of Expect; every id if there is no Filter
	nextXID  uint32    // the xmax of a snapshot after the rows were read, so newer than every row: see Older

	afterSnapshot bool // the snapshot of a brief query has ended
	hadDeletions  bool // the result of Deletions in that snapshot
}

// Read reads the rows of tables, and calls do while they can still be fetched. conn must be prepared.
//
// A consistent query opens a connection of its own, so that the caller can go on using conn outside the snapshot. It
// locks the tables until do returns or calls [Set.Release], or if it is brief, until do is called. Meanwhile conn must
// not lock them too: behind a migration it would wait for the snapshot, in a cycle that PostgreSQL cannot see.
//
// The snapshot gives way to a session that waits for it. If do fails after that, Read returns a [GaveWayError].
func Read(ctx context.Context, cfg servers.Config, conn *pgx.Conn, tables []Table, q Query, do func(context.Context, *Set) error) error {
	s := &Set{Tables: tables, query: q, slot: cfg.Slot, conn: conn, rows: extsort.New(byID, q.Background)}
	defer func() { s.rows.Close() }() // the steps can replace the sorter
	if !q.Consistent {
		if _, err := s.begin(ctx); err != nil {
			return err
		}
		return s.readFor(ctx, do)
	}
	ofSnapshot := servers.KeptAlive(servers.Setting(cfg, readingSettings()))
	return ofSnapshot.WithPostgres(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		s.conn = conn
		return s.readInSnapshot(ctx, cfg, do)
	})
}

// readInSnapshot is Read for a consistent query: it locks the tables, takes the snapshot, and gives it a lock guard
// until do has returned.
func (s *Set) readInSnapshot(ctx context.Context, cfg servers.Config, do func(context.Context, *Set) error) error {
	if err := beginSnapshot(ctx, s.conn, s.Tables, s.query); err != nil {
		return err
	}
	pid, err := s.begin(ctx)
	if err != nil {
		return err
	}
	s.guard = guardLocks(ctx, cfg, s.conn.PgConn(), pid)
	err = s.readFor(ctx, do)
	errRelease := s.Release(ctx)
	switch {
	case err == nil:
		return errRelease
	case ctx.Err() == nil && s.Interrupted() != nil: // err is only how the work has noticed
		return s.Interrupted()
	}
	return err
}

// readFor reads the ids of the rows, and then calls do. The snapshot of a brief query ends in between.
func (s *Set) readFor(ctx context.Context, do func(context.Context, *Set) error) error {
	if err := s.read(ctx); err != nil {
		return err
	}
	if err := s.dropOldVersions(ctx); err != nil {
		return err
	}
	if s.query.Brief {
		if err := s.endSnapshot(ctx); err != nil {
			return err
		}
	}
	return do(ctx, s)
}

// readingSettings set up a session for reading rows. With row_security on, a query would silently omit rows. JIT
// compilation for each partition takes far longer than the query.
func readingSettings() string {
	return pgtext.Unlimited + pgtext.Set() + "SET row_security = off; SET jit = off; SET max_parallel_workers_per_gather = 0;"
}

// Prepare applies the settings for reading rows, which the session keeps.
func Prepare(ctx context.Context, conn *pgx.Conn) error {
	return pgtext.Apply(ctx, conn.PgConn(), readingSettings())
}

// begin runs the first query, which takes the snapshot of a consistent one. It returns the server process, which a
// pooler assigns for each transaction.
func (s *Set) begin(ctx context.Context) (pid uint32, err error) {
	const query = `SELECT statement_timestamp(), current_setting('track_commit_timestamp')::bool, pg_backend_pid()`
	if err := s.conn.QueryRow(ctx, query, pgx.QueryExecModeExec).Scan(&s.Now, &s.CommitTimes, &pid); err != nil {
		return 0, fmt.Errorf("take a snapshot: %w", err)
	}
	return pid, nil
}

// read collects the selected rows, from the query's scan or from the tables, and then the other rows with their ids. It
// asks for End and nextXID last, so that both lie after every row.
func (s *Set) read(ctx context.Context) (err error) {
	if s.query.Filter != nil {
		s.selected = newKeyFilter()
	}
	if s.query.Scan != nil {
		err = s.takeScan(ctx, s.query.Scan)
	} else {
		err = s.readSelected(ctx)
	}
	if err != nil {
		return err
	}
	if s.rows.Len() > 0 {
		if s.Unique, err = s.uniqueIDs(ctx); err != nil {
			return err
		}
		if err := s.readSameIDs(ctx); err != nil {
			return err
		}
	}
	return s.conn.QueryRow(ctx, `SELECT pg_current_wal_insert_lsn()::text, pg_snapshot_xmax(pg_current_snapshot())::xid`, pgx.QueryExecModeExec).
		Scan(&s.End, &s.nextXID)
}

// readSelected adds the rows that meet the query's filter, and notes the span of their created_at and their blocks.
func (s *Set) readSelected(ctx context.Context) error {
	var blocks blockCounter
	err := s.readTables(ctx, s.filter, func(r Row) {
		s.add(r)
		s.Created = s.Created.With(r.Created)
		s.Undated = s.Undated || r.Created == 0
		blocks.add(r)
	})
	s.Blocks = blocks.count
	return err
}

func (s *Set) add(r Row) {
	s.rows.Add(r)
	s.Tables[r.Source].noteID(r)
	s.selected.add(r.Key)
}

// AddByID adds the rows outside the filter that have one of some UUIDs. The query must be Indexed, and so must the ids
// be.
func (s *Set) AddByID(ctx context.Context, ids []stream.Key) (err error) {
	if s.rows.Len() == 0 { // read has not asked
		if s.Unique, err = s.uniqueIDs(ctx); err != nil {
			return err
		}
	}
	return s.readByID(ctx, ids, s.add)
}

// readByID reads the rows outside the filter that have one of some UUIDs.
func (s *Set) readByID(ctx context.Context, ids []stream.Key, visit func(Row)) error {
	literals := make([]string, len(ids))
	for i, id := range ids {
		literals[i] = "'" + hex.EncodeToString(id[:]) + "'"
	}
	return s.readTables(ctx, func(t Table) string {
		return t.Column(outbox.ColumnID) + " IN (" + strings.Join(literals, ", ") + ") AND (" + s.filter(t) + ") IS NOT TRUE"
	}, visit)
}

// FindUnselected passes the rows outside the filter that have the id of a wanted row to visit, and perhaps some others.
// If the query is Indexed, it looks the ids up, which must be UUIDs with an index. Otherwise it reads the whole tables
// again, and chooses by a Bloom filter.
func (s *Set) FindUnselected(ctx context.Context, wanted *extsort.Sorter[Row], visit func(Row)) error {
	if s.query.Filter == nil || wanted.Len() == 0 {
		return nil
	}
	if s.query.Indexed {
		return wanted.Batches(FetchRows, func(rows []Row) error {
			ids := make([]stream.Key, len(rows))
			for i, r := range rows {
				ids[i] = r.Key
			}
			return s.readByID(ctx, ids, visit)
		})
	}
	ids := newKeyFilter()
	sorted := wanted.Sorted()
	for sorted.Peek() != nil {
		ids.add(sorted.Pop().Key)
	}
	if err := sorted.Err(); err != nil {
		return err
	}
	return s.readTables(ctx, func(Table) string { return "true" }, func(r Row) {
		if ids.mayHave(r.Key) {
			visit(r)
		}
	})
}

func (s *Set) filter(t Table) string {
	if s.query.Filter == nil {
		return "true"
	}
	return cmp.Or(s.query.Filter(t), "true")
}

// pieceBlocks is the number of blocks that one statement reads.
const pieceBlocks = 4096

func (s *Set) readTables(ctx context.Context, where func(Table) string, visit func(Row)) error {
	for i := range s.Tables {
		if err := s.readTable(ctx, i, where, visit); err != nil {
			return fmt.Errorf("read table %s: %w", s.Tables[i].From, err)
		}
	}
	return nil
}

// readTable passes the rows of Tables[source] that meet a condition to visit: with one statement if an index serves the
// query, and otherwise in pieces of pieceBlocks. It fails if the table was rewritten meanwhile.
func (s *Set) readTable(ctx context.Context, source int, where func(Table) string, visit func(Row)) error {
	t := &s.Tables[source]
	if len(t.Heaps) == 0 { // a second scan keeps the first one's files, so that it notices a rewrite in between
		if err := t.FindHeaps(ctx, s.conn); err != nil {
			return err
		}
	}
	take := func(r Row) error {
		r.Source = uint32(source)
		visit(r)
		return nil
	}
	filter := where(*t)
	if s.query.Indexed {
		return cmp.Or(t.Scan(ctx, s.conn, filter, take), t.checkFiles(ctx, s.conn))
	}
	for at, step := int64(0), t.step(pieceBlocks); at < t.longest(); at += step {
		s.query.Progress.Report("reading the table", uint64(at), uint64(t.longest()))
		if err := t.Scan(ctx, s.conn, inBlocks(at, at+step)+" AND ("+filter+")", take); err != nil {
			return err
		}
	}
	return t.checkFiles(ctx, s.conn)
}

// Len returns the number of rows.
func (s *Set) Len() uint64 { return uint64(s.rows.Len()) }

// Sorted returns the rows by id. Among those with one id, the selected ones come first.
func (s *Set) Sorted() *extsort.Cursor[Row] { return s.rows.Sorted() }

// MayHave reports false for most ids that no selected row has.
func (s *Set) MayHave(key stream.Key) bool { return s.selected.mayHave(key) }

// Expect makes MayHave report true for an id, whether or not a row has it.
func (s *Set) Expect(key stream.Key) { s.selected.add(key) }

// RandomID reports whether a row's id is a random UUID. One hash in 32 looks like one, so the table's other UUIDs must,
// too. r may be nil.
func (s *Set) RandomID(r *Row) bool { return r != nil && r.RandomID() && !s.Tables[r.Source].derived }

// Older reports whether the transaction xid began before the transaction than, and false if than is 0. An id from
// before the last wraparound can seem younger than it is.
//
// Ids wrap around, so it compares how far each lies before a reference that is later than both. The ids below 3 are
// PostgreSQL's special ones, and older than any other.
func (s *Set) Older(xid, than uint32) bool {
	const firstNormal = 3
	reference := s.nextXID + math.MaxInt32/16 // than may have begun after the rows were read
	return than != 0 && (xid < firstNormal || reference-xid > reference-than)
}
