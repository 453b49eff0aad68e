package slot

import (
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/outbox"
)

// State is the state of a relay's slot, publication and tables at one moment. Nil means that something does not exist,
// that this version does not have it, or that this role may not see it. Nil never means zero.
type State struct {
	Where         string    `json:"-"`           // host:port/database, for messages
	At            time.Time `json:"at"`          // the server's clock
	Started       time.Time `json:"started"`     // of the server
	ServerVersion int       `json:"version"`     // server_version_num: 150018 is 15.18
	SystemID      string    `json:"-"`           // the cluster's system identifier; empty if this role may not read it
	Provider      Provider  `json:"provider"`    // the service that runs the server
	InRecovery    bool      `json:"in_recovery"` // the server is a standby
	Timeline      string    `json:"timeline"`    // of the WAL; another one after each failover; empty on a standby and on Aurora
	Database      string    `json:"database"`    // the connection's database
	Role          string    `json:"role"`        // the connection's role
	// CanReplicate means that the role has REPLICATION, is a superuser, or is a member of a hosting provider's
	// replication role.
	CanReplicate  bool `json:"can_replicate"`
	MayReadSystem bool `json:"may_read_system"` // the role may read the system identifier

	WALLevel string `json:"wal_level"` // the setting
	// WALLevelFollows means that wal_level = replica is enough: the server logs for logical replication while there is
	// a logical slot (19+).
	WALLevelFollows bool `json:"wal_level_follows"`
	// FlushLSN is the end of the WAL that is safely on disk: flushed on a primary, replayed on a standby. It is read
	// before the slot.
	FlushLSN *pglogrepl.LSN `json:"flush_lsn"`
	// RecoveredLSN is where the recovery ended, if this primary was promoted or began with a crash recovery.
	RecoveredLSN *pglogrepl.LSN `json:"recovered_lsn"`
	// ReplayedAt is the time of the last commit that the server has replayed since its start. Aurora reports neither.
	ReplayedAt          *time.Time    `json:"replayed_at"`
	MaxSlotWALKeepBytes *int64        `json:"max_slot_wal_keep_bytes"` // the setting max_slot_wal_keep_size; nil without limit
	Slots               int           `json:"slots"`                   // of any kind in the cluster, except relay's temporary copies
	MaxSlots            int           `json:"max_slots"`               // the setting max_replication_slots
	MaxWALSenders       int           `json:"max_wal_senders"`         // the setting
	Synchronous         Synchronous   `json:"synchronous"`
	StandbySlots        []StandbySlot `json:"standby_slots"` // the setting synchronized_standby_slots (17+)

	// PostgreSQL cannot know these, so the caller sets them.
	Streamed     bool      `json:"-"` // the stream has events of this slot
	Stream       Stream    `json:"-"`
	OldestStored time.Time `json:"-"` // when the stream stored its oldest message; zero if it has none
	Newest       Sent      `json:"-"` // the stream's newest message, if it is of this slot
	RepairedAt   time.Time `json:"-"` // when a repair has stored Newest; zero if the slot has sent it

	Slot        *Slot        `json:"slot"`
	Replacing   bool         `json:"replacing"` // a repair is creating the slot's successor
	Refilling   bool         `json:"refilling"` // that successor is ready, so the repair waits for no transaction
	Publication *Publication `json:"publication"`
	Tables      []Table      `json:"tables"` // all whose names the configuration has, or stands for
	Table       *Table       `json:"-"`      // the one that this state is about: see [State.Each]

	Others   []outbox.Source `json:"other_tables"` // the tables that Publication.OtherTables counts
	Snapshot *Snapshot       `json:"snapshot"`

	foreignSlots map[string]string // the database of each logical slot that is not of this one, by the slot's name
	otherSlots   []string          // that this database is set up with, if --slot may be forgotten; see names_forgotten.go

	// joining is set on the first inspection of Create and Replace, which are about to publish the tables that wait.
	// These then count as served.
	joining bool
	// accounted is set for the write that records a new slot or a repair. Earlier rows of all inheritance children are
	// then stored, or count as rows from before the slot, so a child that was published late may be recorded.
	accounted bool
}

// confirmed returns the slot's confirmed LSN. It is zero unless there is a slot that is ready.
func (s State) confirmed() (lsn JSONLSN, ready bool) {
	if s.Slot == nil || s.Slot.ConfirmedFlushLSN == nil {
		return 0, false
	}
	return JSONLSN(*s.Slot.ConfirmedFlushLSN), true
}

// Slot is a replication slot. Columns that a version does not have are nil.
type Slot struct {
	Name      string `json:"slot_name"`
	Plugin    string `json:"plugin"`    // empty for a physical slot
	Type      string `json:"slot_type"` // logical or physical
	Database  string `json:"database"`  // empty for a physical slot
	Temporary bool   `json:"temporary"`
	TwoPhase  bool   `json:"two_phase"`

	Active    bool    `json:"active"`
	ActivePID *int32  `json:"active_pid"`
	Holder    *Holder `json:"holder"` // nil if nobody holds the slot, or this role may not see who does

	// RestartLSN is the begin of the WAL that is kept for the slot; nil before the slot is ready, and usually once it
	// is lost.
	RestartLSN *pglogrepl.LSN `json:"restart_lsn"`
	// ConfirmedFlushLSN is the confirmed LSN; nil for a physical slot, and while the slot is being made.
	ConfirmedFlushLSN *pglogrepl.LSN `json:"confirmed_flush_lsn"`
	CatalogXmin       *uint32        `json:"catalog_xmin,string"`
	// UnusedSince is set if the slot has sent no transaction since then, by the server's statistics.
	UnusedSince *time.Time `json:"unused_since"`
	// CountedSince is when those statistics were last reset, as a crash does.
	CountedSince *time.Time `json:"counted_since"`
	// SpilledBytes and StreamedBytes count since then what the server has written to spill files, and has decoded
	// before the commit, of the transactions of all tables.
	SpilledBytes  *int64 `json:"spill_bytes"`
	StreamedBytes *int64 `json:"stream_bytes"`
	// CatalogAge is the number of transactions since CatalogXmin: VACUUM cannot remove what they deleted in any
	// catalogue of the cluster. Nil if the slot holds nothing back.
	CatalogAge       *int64 `json:"catalog_age"`
	WALStatus        string `json:"wal_status"`    // reserved, extended, unreserved, lost; empty if not known
	SafeWALBytes     *int64 `json:"safe_wal_size"` // WAL that may still be written before the slot is lost; nil without limit
	RetainedBytes    *int64 `json:"-"`             // WAL kept for the slot: flush LSN - restart LSN, at least 0
	UnconfirmedBytes *int64 `json:"-"`             // flush LSN - confirmed LSN, at least 0

	Conflicting        *bool      `json:"conflicting"`         // 16+
	Failover           *bool      `json:"failover"`            // 17+
	Synced             *bool      `json:"synced"`              // 17+
	InactiveSince      *time.Time `json:"inactive_since"`      // 17+; nil while active
	InvalidationReason *string    `json:"invalidation_reason"` // 17+; nil while valid
}

// Lost reports whether PostgreSQL has invalidated the slot. Such a slot can only be dropped.
func (s *Slot) Lost() bool {
	return s.WALStatus == "lost" || s.InvalidationReason != nil || (s.Conflicting != nil && *s.Conflicting)
}

// isFailover reports whether PostgreSQL copies the slot to its standbys. s may be nil.
func (s *Slot) isFailover() bool { return s != nil && s.Failover != nil && *s.Failover }

// Unfinished reports whether the slot is still being made: it waits for running transactions.
func (s *Slot) Unfinished() bool {
	return s.Type == "logical" && s.ConfirmedFlushLSN == nil && !s.Lost()
}

// HeldBy describes the holder of the slot, as far as this role may see it; empty if nobody holds the slot.
func (s *Slot) HeldBy() string {
	switch h := s.Holder; {
	case s.Unfinished():
		return "slot create, which waits for running transactions"
	case h != nil && h.Address != "":
		return fmt.Sprintf("walsender pid %d (for %s on %s)", h.PID, h.ApplicationName, h.Address)
	case s.ActivePID != nil:
		return fmt.Sprintf("walsender pid %d", *s.ActivePID)
	case s.Active:
		return "another relay"
	}
	return ""
}

// measure sets the fields that depend on the end of the WAL.
func (s *Slot) measure(end *pglogrepl.LSN) {
	s.RetainedBytes = behind(end, s.RestartLSN)
	s.UnconfirmedBytes = behind(end, s.ConfirmedFlushLSN)
	if s.Lost() { // its catalog_xmin holds nothing back, and may be too old for age()
		s.CatalogAge = nil
	}
}

// Holder is the walsender that holds a slot. PostgreSQL shows everything but the application's name only to the same
// role, its members, and members of pg_monitor.
type Holder struct {
	PID             int32      `json:"pid"`
	ApplicationName string     `json:"application_name"`
	Address         string     `json:"address"` // the client's address, "local" on a unix socket, empty if hidden
	Since           *time.Time `json:"since"`   // the connection's start; nil if hidden
	State           string     `json:"state"`   // of pg_stat_replication: startup, catchup, streaming, ...; empty if hidden
}

// Publication is a publication.
type Publication struct {
	AllTables bool `json:"puballtables"`
	Insert    bool `json:"pubinsert"`
	Update    bool `json:"pubupdate"`
	Delete    bool `json:"pubdelete"`
	Truncate  bool `json:"pubtruncate"`
	ViaRoot   bool `json:"pubviaroot"` // publish_via_partition_root

	// OlderThanSlot is true if the publication is proven to be older than the slot. False proves nothing: see the
	// package comment.
	OlderThanSlot bool `json:"older_than_slot"`

	OtherTables int `json:"others"` // published tables that are neither an outbox nor a partition or child of one

	Comment    string `json:"comment"`     // see [Mark]
	MayComment bool   `json:"may_comment"` // this role has the rights of the publication's owner

	details *catalog      // nil unless the publication was read from a server
	stored  string        // the state's copy of the record, as JSON
	merged  *mergedRecord // set by load; valid while Comment is unchanged
}

// Table is a relation with the name of an outbox table, and the publication's effect on it.
type Table struct {
	Name        outbox.Table `json:"name"`
	OID         uint32       `json:"oid"`
	Kind        string       `json:"kind"`     // pg_class.relkind: r table, p partitioned table, v view, ...
	Unlogged    bool         `json:"unlogged"` // unlogged or temporary: its rows are not in the WAL
	IsPartition bool         `json:"is_partition"`
	Rights      Rights       `json:"rights"`
	HasIdentity bool         `json:"has_identity"` // UPDATE and DELETE can be published, by a primary key or a replica identity
	Columns     []Column     `json:"columns"`      // in the table's order
	Partitions  []uint32     `json:"partitions"`   // their OIDs, at any depth
	Children    []Child      `json:"children"`     // by inheritance

	Member    bool     `json:"member"`            // the publication has the table, one of its partitions or one of its ancestors
	Published bool     `json:"published"`         // rows of the table are published under the table's own name
	ViaParent string   `json:"via_parent"`        // the ancestor under whose name the rows are published; empty if there is none
	Sent      []string `json:"published_columns"` // 15+; nil in 14, which publishes all columns that are not generated
	RowFilter *string  `json:"row_filter"`        // 15+; nil without filter
}

// Column is a column of the outbox table.
type Column struct {
	Name      string `json:"name"`
	Type      string `json:"type"` // as format_type writes it
	Base      string `json:"base"` // the underlying type of a domain, else empty
	NotNull   bool   `json:"not_null"`
	Generated bool   `json:"generated"` // GENERATED ALWAYS AS (...)
	Identity  bool   `json:"identity"`  // GENERATED ALWAYS AS IDENTITY
	Default   bool   `json:"default"`   // it has a default, or is an identity column
	Serial    bool   `json:"serial"`    // it owns a sequence with increment and cache 1, which issues its values in order
}

// Column returns the column of that name, or nil.
func (t *Table) Column(name string) *Column {
	for i := range t.Columns {
		if t.Columns[i].Name == name {
			return &t.Columns[i]
		}
	}
	return nil
}

// CreatedAt returns the column that tells when a row was written, quoted for a statement; "" if the table has none.
func (s State) CreatedAt(cfg Config) string {
	name := cfg.Layout.Column(outbox.ColumnCreatedAt)
	if s.Table == nil {
		return ""
	}
	if c := s.Table.Column(name); c == nil || !strings.HasPrefix(c.Type, "timestamp") {
		return ""
	}
	return plain(name)
}

// behind returns the distance from lsn to the end of the WAL. It is never negative, although the slot may have moved
// since the end was read.
func behind(end, lsn *pglogrepl.LSN) *int64 {
	if end == nil || lsn == nil {
		return nil
	}
	var n int64
	if *end > *lsn {
		n = int64(*end - *lsn)
	}
	return &n
}
