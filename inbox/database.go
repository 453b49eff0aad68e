package inbox

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/consumer/inboxdb"
)

// questionTimeout bounds a question to either server.
const questionTimeout = inboxdb.QuestionTimeout

// The probes change nothing, and fail where a runner's own statements would.
const (
	probe = `INSERT INTO processed_events (consumer, event_id) SELECT '', '' WHERE false ON CONFLICT DO NOTHING;
		INSERT INTO inbox_dead (consumer, event_id) SELECT '', '' WHERE false;
		DELETE FROM inbox_dead WHERE consumer IN (SELECT consumer FROM processed_events WHERE false);
		INSERT INTO inbox_sequences AS s (consumer, aggregate_id) SELECT '', '' WHERE false
			ON CONFLICT (consumer, aggregate_id) DO UPDATE SET sequence = s.sequence, previous = s.previous`

	// probeExtension tells whether this role can use the tables that follow the first three. It queries the system
	// catalog, so that the tables of an earlier version cause no error in the server's log.
	probeExtension = `SELECT bool_and(has_table_privilege(to_regclass(t), p) IS TRUE)
			AND EXISTS (SELECT FROM pg_attribute WHERE attrelid = 'processed_events'::regclass AND attname = 'fingerprint')
		FROM unnest('{inbox_held,inbox_expired,inbox_consumers,inbox_horizons,inbox_replicas}'::text[]) t,
			unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) p`
	probeHistory = `SELECT EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('inbox_consumers') AND attname = 'history')`
	probeRenewal = `SELECT EXISTS (SELECT FROM pg_attribute WHERE attrelid = 'processed_events'::regclass AND attname = 'processed_at'
		AND has_column_privilege(attrelid, attnum, 'UPDATE'))`
)

// checkDatabase refuses a database in which every event would fail, and be dead after some attempts. It waits for one
// that does not answer, until ctx ends.
func (s *service) checkDatabase(ctx context.Context) error {
	const accessRuleViolation = "42" // SQLSTATE class, which includes a missing table and a missing privilege
	pauses := newPauses(serverFirstPause, databaseMaxPause)
	for {
		err := s.inspect(ctx)
		switch {
		case err == nil, errors.Is(err, ErrTables), errors.Is(err, ErrPooler), errors.Is(err, inboxdb.ErrUnfitSession):
			return err
		case ctx.Err() != nil:
			return nil
		case strings.HasPrefix(inboxdb.SQLState(err), accessRuleViolation) && !errors.As(err, new(*inboxdb.LostError)):
			return tablesError(err)
		}
		pause := pauses.NextBackOff()
		s.repeats.of(s.Log, "").Warn("cannot use the database, trying again", "reason", err, "pause", pause)
		if !wait(ctx.Done(), pause) {
			return nil
		}
	}
}

// notAllowed is the SQLSTATE of a missing privilege.
const notAllowed = "42501"

// tablesError returns the ErrTables for a statement that PostgreSQL has refused. If a privilege is missing, it also
// links to the grants, which the statements of DDL do not include.
func tablesError(refusal error) error {
	const grants = "https://github.com/relay/relay/blob/main/docs/production.md#6-prepare-the-consumers"
	if inboxdb.SQLState(refusal) == notAllowed {
		return fmt.Errorf("%w: %w; for the grants that this role needs, see %s", ErrTables, refusal, grants)
	}
	return fmt.Errorf("%w: %w", ErrTables, refusal)
}

// inspect is one attempt of checkDatabase. It records in s which tables the database has, and refuses a database that
// lacks what the configuration needs. If the database has all tables (extended), it then registers the JetStream
// consumers there. It prepares no statement before it knows that they work.
func (s *service) inspect(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, questionTimeout)
	defer cancel()
	if err := s.db.Inspect(ctx, func(tx pgx.Tx) error { return s.runProbes(ctx, tx) }); err != nil {
		return err
	}
	if !s.extended && (s.Hold || len(s.Partitions) > 0) {
		return fmt.Errorf("with Hold or Partitions, inbox_held and the tables after it are needed: %w", ErrTables)
	}
	losesStatements, err := s.db.LosesStatements(ctx)
	if err != nil {
		return err
	}
	if losesStatements {
		return ErrPooler
	}
	if !s.extended {
		return nil
	}
	if err := s.reserveName(ctx); err != nil {
		return err
	}
	return s.register(ctx)
}

// runProbes fails if processed_events is not the inbox's, or if this role cannot write to the first three tables.
// Otherwise it records in s what else the database has.
func (s *service) runProbes(ctx context.Context, tx pgx.Tx) (err error) {
	if s.table, err = checkTable(ctx, tx, s.Name); err != nil {
		return err
	}
	if _, err := tx.Exec(ctx, probe); err != nil {
		return err
	}
	const query = `SELECT (` + probeExtension + `), (` + probeHistory + `), (` + probeRenewal + `)`
	err = tx.QueryRow(ctx, query, inboxdb.Unprepared).Scan(&s.extended, &s.keepsHistory, &s.mayRenew)
	s.keepsHistory = s.keepsHistory && s.extended
	if err != nil || !s.mayRenew {
		return err
	}
	return s.checkRenewal(ctx, tx)
}

const poolerText = "the connection pooler does not keep prepared statements: " +
	"add default_query_exec_mode=cache_describe to the database URL, or set max_prepared_statements in PgBouncer 1.21 or later"
