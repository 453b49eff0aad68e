package slot

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
)

// Commits is the evidence on which commits may still wait for a synchronous standby.
type Commits struct {
	Where      string        // as in State
	HolderPID  int32         // of the slot's walsender; 0 if there is none
	Replicated pglogrepl.LSN // flushed by as many standbys as a commit needs; 0 if not known
	Writers    []uint32      // the ids of all running and prepared transactions
}

// commitsSQL needs no privilege. flush_lsn is hidden without pg_monitor, but a standby's slot has the same position.
const commitsSQL = `SELECT jsonb_build_object(
	'Database', current_database(),
	'Names', current_setting('synchronous_standby_names'),
	'HolderPID', (SELECT active_pid FROM pg_replication_slots WHERE slot_name = $1::name),
	'Senders', (SELECT jsonb_agg(jsonb_build_object('Name', r.application_name, 'Flushed',
			coalesce(r.flush_lsn, CASE WHEN NOT s.temporary AND s.slot_type = 'physical' THEN s.restart_lsn END) - '0/0'::pg_lsn))
		FROM pg_stat_replication r LEFT JOIN pg_replication_slots s ON s.active_pid = r.pid),
	'Writers', ARRAY(SELECT backend_xid::text::bigint FROM pg_stat_activity WHERE backend_xid IS NOT NULL
		UNION ALL SELECT transaction::text::bigint FROM pg_prepared_xacts))`

type sender struct {
	Name    string
	Flushed pglogrepl.LSN
}

// InspectCommits reads the state of synchronous replication, and the holder of a slot, in one round trip.
func InspectCommits(ctx context.Context, conn *pgx.Conn, name string) (Commits, error) {
	var doc []byte
	var all struct {
		Commits
		Database, Names string
		Senders         []sender
	}
	err := conn.QueryRow(ctx, commitsSQL, pgx.QueryExecModeExec, name).Scan(&doc)
	if err == nil {
		err = json.Unmarshal(doc, &all)
	}
	if err != nil {
		return Commits{}, fmt.Errorf("inspect synchronous replication: %w", err)
	}
	all.Where = where(conn, all.Database)
	all.Replicated = replicated(all.Names, all.Senders)
	return all.Commits, nil
}

// numSync finds the number of standbys in a setting such as ANY 2 (a, b, c). A plain list needs one.
var numSync = regexp.MustCompile(`(?i)^\s*(?:(?:any|first)\s+)?(\d+)\s*\(`)

// replicated returns the highest LSN that enough synchronous standbys have flushed, or 0 if too few are connected.
// names is the setting synchronous_standby_names, which lists the standbys and says how many a commit needs.
func replicated(names string, senders []sender) pglogrepl.LSN {
	need := 1
	if m := numSync.FindStringSubmatch(names); m != nil {
		need, _ = strconv.Atoi(m[1]) // m[1] has only digits; if it is out of range, Atoi gives the largest int
	}
	var flushed []pglogrepl.LSN
	for _, s := range senders {
		if counts, _ := (Synchronous{Names: names, Application: s.Name}).counts(); counts {
			flushed = append(flushed, s.Flushed)
		}
	}
	if need < 1 || len(flushed) < need {
		return 0
	}
	slices.Sort(flushed)
	return flushed[len(flushed)-need]
}
