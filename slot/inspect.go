package slot

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/postgres/pgtext"
	"github.com/relay/relay/internal/text/quote"
)

// flushLSN is the end of the WAL as a number, which pglogrepl.LSN can read from JSON.
const flushLSN = `CASE WHEN ` + auroraWithoutWAL + ` THEN NULL
		WHEN pg_is_in_recovery() THEN CASE WHEN NOT ` + aurora + ` THEN coalesce(pg_last_wal_replay_lsn(), pg_last_wal_receive_lsn()) END
		ELSE pg_current_wal_flush_lsn() END - '0/0'::pg_lsn`

// slotDocument is a slot s with its holder.
const slotDocument = `to_jsonb(s) || jsonb_build_object(
			'restart_lsn', s.restart_lsn - '0/0'::pg_lsn, 'confirmed_flush_lsn', s.confirmed_flush_lsn - '0/0'::pg_lsn,
			'holder', (SELECT jsonb_build_object('pid', a.pid, 'application_name', a.application_name,
					'address', CASE WHEN a.client_addr IS NOT NULL THEN host(a.client_addr) WHEN a.backend_start IS NOT NULL THEN 'local' END,
					'since', a.backend_start, 'state', (SELECT r.state FROM pg_stat_get_wal_senders() r WHERE r.pid = a.pid))
				FROM pg_stat_get_activity(s.active_pid) a WHERE a.pid = s.active_pid LIMIT 1))`

// inspectSQL reads everything as one JSON document. It takes rows of catalogue views whole, so that a column which a
// version does not have is absent and no error. The end of the WAL comes first: if it were read after the slot, a busy
// slot would look further behind than it is.
//
// Most connections run it once, so planning is most of its cost. That is why it calls the functions behind the wide
// statistics views.
//
// The conditions with ANY let PostgreSQL look tables up instead of scanning pg_class. "listed" names every table of the
// publication, which may have thousands, and "published" has the details only of those that may be relay's.
var inspectSQL = `
WITH RECURSIVE s AS MATERIALIZED (SELECT * FROM pg_replication_slots WHERE slot_name = $1::name),
p AS MATERIALIZED (SELECT xmin, * FROM pg_publication WHERE pubname = $2::name),
t AS MATERIALIZED (
	SELECT n.nspname, c.* FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
	WHERE c.relname = ANY ($4::name[]) AND EXISTS (SELECT FROM unnest($3::name[], $4::name[]) AS given (schema, name)
		WHERE c.relname = given.name AND (n.nspname = given.schema OR given.schema = ''
			AND c.relkind IN ('r', 'p') AND c.relpersistence = 'p' AND NOT c.relispartition))),
listed AS MATERIALIZED (
	SELECT c.oid AS relid, (SELECT nspname FROM pg_namespace WHERE oid = c.relnamespace), c.relname FROM pg_class c
	WHERE c.oid = ANY (ARRAY(SELECT g.relid FROM p, pg_get_publication_tables(p.pubname::text) g))),
parts AS MATERIALIZED (
	SELECT oid AS of, oid::oid AS relid FROM t UNION SELECT t.oid, pt.relid FROM t, pg_partition_tree(t.oid) pt),
parents AS MATERIALIZED (SELECT t.oid AS of, a.relid::oid FROM t, pg_partition_ancestors(t.oid) a WHERE a.relid <> t.oid),
family (of, relid) AS (
	SELECT oid, oid FROM t WHERE relkind = 'r'
	UNION SELECT f.of, i.inhrelid FROM family f JOIN pg_inherits i ON i.inhparent = f.relid WHERE i.inhrelid NOT IN (SELECT oid FROM t)),
children AS MATERIALIZED (SELECT * FROM family WHERE relid <> of),
published AS MATERIALIZED (
	SELECT schemaname, tablename, to_jsonb(v) AS doc FROM pg_publication_tables v WHERE pubname = $2::name
		AND tablename = ANY ($4::name[] || ARRAY(SELECT (SELECT relname FROM pg_class WHERE oid = relid) FROM children))),
other AS MATERIALIZED (
	SELECT * FROM listed
	WHERE relid NOT IN (SELECT relid FROM parts UNION ALL SELECT relid FROM parents UNION ALL SELECT relid FROM children))
SELECT jsonb_build_object(
	'flush_lsn', ` + flushLSN + `,
	'recovered_lsn', CASE WHEN NOT (` + aurora + ` OR pg_is_in_recovery()) THEN pg_last_wal_replay_lsn() - '0/0'::pg_lsn END,
	'replayed_at', CASE WHEN NOT ` + aurora + ` THEN pg_last_xact_replay_timestamp() END,
	'snapshot', ` + snapshotDocument + `,
	'at', clock_timestamp(),
	'started', pg_postmaster_start_time(),
	'version', current_setting('server_version_num')::int,
	'provider', ` + providerSQL() + `,
	'in_recovery', pg_is_in_recovery(),
	'wal_level', current_setting('wal_level'),
	'wal_level_follows', current_setting('effective_wal_level', true) IS NOT NULL,
	'database', current_database(),
	'role', current_user,
	'can_replicate', (SELECT r.rolreplication OR r.rolsuper FROM pg_roles r WHERE r.rolname = current_user)
		OR EXISTS (SELECT FROM pg_roles r WHERE r.rolname = 'rds_replication' AND pg_has_role(current_user, r.oid, 'MEMBER')),
	'max_slot_wal_keep_bytes', nullif(pg_size_bytes(current_setting('max_slot_wal_keep_size')), -1),
	'slots', (SELECT count(*) FROM pg_get_replication_slots() r WHERE NOT (r.temporary AND starts_with(r.slot_name, 'relay_peek_'))),
	'max_slots', current_setting('max_replication_slots')::int,
	'max_wal_senders', current_setting('max_wal_senders')::int,
	'synchronous', jsonb_build_object(
		'names', current_setting('synchronous_standby_names'), 'application', current_setting('application_name'),
		'standbys', CASE WHEN current_setting('synchronous_standby_names') <> '' THEN (
			SELECT jsonb_agg(DISTINCT a.application_name) FROM pg_stat_get_wal_senders() r, pg_stat_get_activity(r.pid) a
			WHERE a.datid IS NULL AND a.usesysid IS NOT NULL AND a.application_name NOT IN ('', 'pg_basebackup')) END),
	'standby_slots', ` + standbySlotsDocument + `,
	'may_read_system', has_function_privilege('pg_catalog.pg_control_system()', 'EXECUTE') AND NOT ` + auroraWithoutWAL + `,
	'timeline', CASE WHEN NOT (` + aurora + ` OR pg_is_in_recovery()) THEN left(pg_walfile_name(pg_current_wal_flush_lsn()), 8) END,
	'slot', (SELECT ` + slotDocument + ` || jsonb_build_object(
			'catalog_age', age(s.catalog_xmin), 'spill_bytes', r.spill_bytes, 'stream_bytes', r.stream_bytes,
			'counted_since', r.since, 'unused_since', CASE WHEN r.total_txns = 0 THEN r.since END)
		FROM s LEFT JOIN LATERAL (SELECT total_txns, spill_bytes, stream_bytes,
				greatest(stats_reset, pg_stat_get_bgwriter_stat_reset_time()) AS since
			FROM pg_stat_get_replication_slot(s.slot_name::text) WHERE s.datoid IS NOT NULL) r ON true),
	'foreign_slots', (SELECT jsonb_object_agg(r.slot_name, r.database) FROM pg_replication_slots r WHERE r.database <> current_database()),
	'replacing', EXISTS (SELECT FROM pg_get_replication_slots() r WHERE r.slot_name = $6::name AND r.temporary),
	'refilling', (SELECT r.confirmed_flush_lsn IS NOT NULL FROM pg_get_replication_slots() r WHERE r.slot_name = $6::name AND r.temporary),
	'publication', (SELECT to_jsonb(p) || jsonb_build_object(
			'comment', obj_description(p.oid, 'pg_publication'), 'may_comment', pg_has_role(p.pubowner, 'USAGE'),
			'older_than_slot', (SELECT ` + publicationOlder("s.catalog_xmin") + ` FROM s),
			'others', (SELECT count(*) FROM other))
		FROM p),
	'catalog', (SELECT ` + catalogDocument + ` FROM p),
	'other_tables', (SELECT jsonb_agg(jsonb_build_object(
			'name', jsonb_build_object('schema', nspname, 'name', relname), 'oid', relid::bigint,
			'fits', $5::name[] <@ ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = relid)) ORDER BY nspname, relname)
		FROM other),
	'tables', (SELECT jsonb_agg(jsonb_build_object(
			'name', jsonb_build_object('schema', t.nspname, 'name', t.relname), 'rights', ` + rightsOf + `,
			'published', row.doc IS NOT NULL, 'published_columns', row.doc -> 'attnames', 'row_filter', row.doc -> 'rowfilter',
			'member', row.doc IS NOT NULL OR EXISTS (SELECT FROM listed WHERE relid IN (
					SELECT relid FROM parts WHERE of = t.oid UNION ALL SELECT relid FROM parents WHERE of = t.oid))
				OR EXISTS (SELECT FROM pg_publication_rel pr JOIN p ON p.oid = pr.prpubid WHERE pr.prrelid = t.oid),
			'partitions', (SELECT jsonb_agg(relid::oid::bigint) FROM parts WHERE of = t.oid AND relid <> t.oid),
			'children', ` + childrenOf + `,
			'via_parent', (SELECT format('%I.%I', l.nspname, l.relname) FROM listed l JOIN parents USING (relid) WHERE of = t.oid LIMIT 1),
			'oid', t.oid::bigint, 'kind', t.relkind, 'unlogged', t.relpersistence <> 'p', 'is_partition', t.relispartition,
			'has_identity', CASE t.relreplident WHEN 'f' THEN true WHEN 'n' THEN false
				WHEN 'i' THEN EXISTS (SELECT FROM pg_index i WHERE i.indrelid = t.oid AND i.indisreplident)
				ELSE EXISTS (SELECT FROM pg_index i WHERE i.indrelid = t.oid AND i.indisprimary) END,
			'columns', (SELECT jsonb_agg(jsonb_build_object('name', a.attname, 'type', format_type(a.atttypid, a.atttypmod),
					'base', (SELECT format_type(typbasetype, typtypmod) FROM pg_type WHERE oid = a.atttypid AND typtype = 'd'),
					'not_null', a.attnotnull, 'generated', a.attgenerated <> '', 'identity', a.attidentity = 'a',
					'serial', CASE WHEN a.atttypid IN ('int2'::regtype, 'int4'::regtype, 'int8'::regtype) THEN (
						SELECT bool_and((SELECT seqincrement = 1 AND seqcache = 1 FROM pg_sequence WHERE seqrelid = d.objid))
						FROM pg_depend d WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = t.oid
							AND d.refobjsubid = a.attnum AND d.classid = 'pg_class'::regclass) END,
					'default', a.atthasdef OR a.attidentity <> '') ORDER BY a.attnum)
				FROM pg_attribute a WHERE a.attrelid = t.oid AND a.attnum > 0 AND NOT a.attisdropped)) ORDER BY t.nspname, t.relname)
		FROM t LEFT JOIN published row ON row.schemaname = t.nspname AND row.tablename = t.relname))`

// Older returns an SQL condition: the transaction id this is older than other. other must be recent. age() is a
// distance in 32 bits, so an id that is more than 2^31 transactions old has a negative age.
func Older(this, other string) string {
	return "age(" + this + ") NOT BETWEEN 0 AND age(" + other + ")"
}

// publicationOlder returns an SQL condition: the publication p, or its entry for one of the tables, is older than a
// transaction.
func publicationOlder(xid string) string {
	return `EXISTS (SELECT FROM
			(SELECT p.xmin UNION ALL SELECT pr.xmin FROM pg_publication_rel pr WHERE pr.prpubid = p.oid) AS entry (written)
		WHERE ` + Older("written", xid) + `)`
}

// Inspect reads the state of the slot, the publication and the tables of cfg, and of the server they are on. It changes
// nothing. It works on primaries and standbys of version 14 and later, in four round trips at most, over a normal
// connection (also through a pooler) whose role needs no right but to connect. If pg_control_system() is revoked, it
// opens a replication connection once for the system identifier.
func Inspect(ctx context.Context, conn *pgx.Conn, cfg Config) (State, error) {
	if err := cfg.Validate(); err != nil {
		return State{}, err
	}
	state, err := inspectOnce(ctx, conn, cfg)
	if err == nil && state.mayBeTorn(cfg) {
		state, err = inspectOnce(ctx, conn, cfg)
	}
	if err != nil {
		return State{}, fmt.Errorf("inspect slot %q: %w", cfg.Slot, err)
	}
	state.Where = where(conn, state.Database)
	if state.SystemID, err = state.systemID(ctx, conn); err != nil {
		return State{}, fmt.Errorf("read the system identifier: %w", err)
	}
	if state.slotMayBeForgotten(cfg) {
		if state.otherSlots, err = state.readOtherSlots(ctx, conn, cfg); err != nil {
			return State{}, fmt.Errorf("read the records of the publications: %w", err)
		}
	}
	if state.Publication != nil && !state.Publication.OlderThanSlot {
		state.Publication.OlderThanSlot = state.createdInOrder(cfg)
	}
	return state, nil
}

// mayBeTorn reports whether the state shows a fault that may only be the effect of a concurrent commit, so that a
// second inspection is due. The views of slots and of published tables are newer than the query's snapshot. So a
// publication that was just created seems to be missing, and a table that was just dropped seems to be unpublished.
func (s State) mayBeTorn(cfg Config) bool {
	if s.Publication == nil {
		return s.Slot != nil
	}
	for _, one := range s.Each(cfg) {
		if one.Table != nil && !one.Table.Published {
			return true
		}
	}
	return false
}

// inspectSQLFor returns inspectSQL with literals in place of its parameters. A prepared statement with parameters may
// be planned again for each execution, and one without is not.
func inspectSQLFor(cfg Config) string {
	schemas := make([]string, len(cfg.Tables))
	names := make([]string, len(cfg.Tables))
	for i, t := range cfg.Tables {
		schemas[i] = t.Schema
		names[i] = t.Name
	}
	return strings.NewReplacer(
		"$1", quote.SQL(cfg.Slot),
		"$2", quote.SQL(cfg.Publication),
		"$3", arraySQL(schemas),
		"$4", arraySQL(names),
		"$5", arraySQL(cfg.Layout.Required()),
		"$6", quote.SQL(temporaryName(cfg.Slot)),
	).Replace(inspectSQL)
}

func arraySQL(texts []string) string {
	literals := make([]string, len(texts))
	for i, text := range texts {
		literals[i] = quote.SQL(text)
	}
	return "ARRAY[" + strings.Join(literals, ", ") + "]"
}

// readDocument runs inspectSQL, as a prepared statement if the connection will run it again.
func readDocument(ctx context.Context, conn *pgx.Conn, cfg Config) (doc []byte, err error) {
	sql := inspectSQLFor(cfg)
	if pgtext.LongLived(conn.PgConn()) {
		// The driver asks the server only the first time, and then prefers the prepared statement to any mode.
		if _, err := conn.Prepare(ctx, sql, sql); err != nil {
			return nil, err
		}
	}
	err = conn.QueryRow(ctx, sql, pgx.QueryExecModeExec).Scan(&doc)
	return doc, err
}

// inspectOnce runs inspectSQL, and then loads the slot's record.
func inspectOnce(ctx context.Context, conn *pgx.Conn, cfg Config) (s State, err error) {
	doc, err := readDocument(ctx, conn, cfg)
	if err != nil {
		return s, err
	}
	// The document also has the values of unexported fields, which package json cannot set.
	all := struct {
		*State
		Catalog      *catalog          `json:"catalog"`
		ForeignSlots map[string]string `json:"foreign_slots"`
	}{State: &s}
	if err := json.Unmarshal(doc, &all); err != nil {
		return s, err
	}
	s.foreignSlots = all.ForeignSlots
	if s.Publication != nil {
		s.Publication.details = all.Catalog
		if err := s.Publication.load(ctx, conn, cfg); err != nil {
			return s, err
		}
		s.followRenames(cfg, &s.Publication.merged.record)
	}
	if s.Slot != nil {
		s.Slot.measure(s.FlushLSN)
		if s.Slot.Holder != nil {
			s.Synchronous.Application = s.Slot.Holder.ApplicationName
		}
	}
	return s, nil
}

// HolderPID returns the process id of the walsender that holds the slot, 0 if there is none.
func HolderPID(ctx context.Context, conn *pgx.Conn, name string) (pid int32, err error) {
	err = conn.QueryRow(ctx, `SELECT coalesce(active_pid, 0) FROM pg_replication_slots WHERE slot_name = $1::name`,
		pgx.QueryExecModeExec, name).Scan(&pid)
	if errors.Is(err, pgx.ErrNoRows) {
		return 0, nil
	}
	return pid, err
}

// where returns host:port/database as in the configuration. If that has several hosts, where returns the address in
// use.
func where(conn *pgx.Conn, database string) string {
	c := conn.Config()
	if c.Connect2Options != nil { // pgx.Connect2 leaves the hosts out of the configuration
		used := conn.PgConn().ConnectionInfo()
		c.Host = used.Host
		c.Port = used.Port
	}
	at := net.JoinHostPort(c.Host, strconv.Itoa(int(c.Port)))
	for _, f := range c.Fallbacks {
		if f.Host != c.Host || f.Port != c.Port {
			at = conn.PgConn().Conn().RemoteAddr().String()
			break
		}
	}
	return at + "/" + database
}
