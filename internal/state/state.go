// Package state stores what relay remembers about a slot, in the schema relay_state of the outbox's database.
//
// Each slot has a few independent sections, one JSON document each. Delivery never depends on them: callers treat
// [ErrUnavailable] as "nothing is known".
package state

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// ErrUnavailable means that the schema does not exist, that the role lacks a privilege on it, or that a later release
// has written a format that this one cannot read. ErrDenied accompanies it in the second case.
var (
	ErrUnavailable = errors.New("relay's state is not available")
	ErrDenied      = errors.New("a privilege is missing")
)

// Section is one document of a slot. Version rises when an earlier release would misread or damage the document.
type Section[T any] struct {
	Name    string
	Version int
}

// versioned is a document that an earlier release misreads only in some states.
type versioned interface{ ReaderVersion() int }

// Record is a stored document.
type Record[T any] struct {
	Value T
	Found bool
	// Restored means that the row was not written by Update, but for example by pg_restore. It may be stale.
	Restored bool
}

// Load reads the document. An error aborts the transaction that conn is in.
func (s Section[T]) Load(ctx context.Context, conn *pgx.Conn, slot string) (r Record[T], err error) {
	var version int
	var value []byte
	err = conn.QueryRow(ctx, `SELECT version, value, xmin <> written_by::xid FROM relay_state.slots WHERE slot = $1 AND section = $2`,
		pgx.QueryExecModeExec, slot, s.Name).Scan(&version, &value, &r.Restored)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return r, nil
	case err != nil:
		return r, Classify(err)
	case version > s.Version:
		return r, fmt.Errorf("%w: section %q has version %d, of a later release", ErrUnavailable, s.Name, version)
	}
	if err := json.Unmarshal(value, &r.Value); err != nil {
		return Record[T]{}, fmt.Errorf("%w: section %q is damaged: %w", ErrUnavailable, s.Name, err)
	}
	r.Found = true
	return r, nil
}

// Update reads, changes and writes the document under a lock. change runs inside the transaction. An unchanged document
// is not written, so an idle relay produces no WAL.
func (s Section[T]) Update(ctx context.Context, conn *pgx.Conn, slot string, change func(*Record[T]) error) error {
	return Write(ctx, conn, func(tx pgx.Tx) error {
		if err := lock(ctx, tx, slot+" "+s.Name); err != nil {
			return err
		}
		r, err := s.Load(ctx, conn, slot)
		if err != nil {
			return err
		}
		before, err := json.Marshal(r.Value)
		if err != nil {
			return err
		}
		if err := change(&r); err != nil {
			return err
		}
		after, err := json.Marshal(r.Value)
		if err != nil || r.Found && !r.Restored && bytes.Equal(before, after) {
			return err
		}
		version := s.Version
		if document, is := any(r.Value).(versioned); is {
			version = document.ReaderVersion()
		}
		_, err = tx.Exec(ctx, `INSERT INTO relay_state.slots VALUES ($1, $2, $3, $4::jsonb, pg_current_xact_id())
			ON CONFLICT (slot, section) DO UPDATE SET version = excluded.version, value = excluded.value, written_by = excluded.written_by`,
			pgx.QueryExecModeExec, slot, s.Name, version, string(after))
		return err
	})
}

// Write runs every transaction that changes the state. Its commit waits for no standby: a write that a failover loses
// only leaves the state stale.
func Write(ctx context.Context, conn *pgx.Conn, do func(pgx.Tx) error) error {
	// The open transaction of a frozen process would block all other writers, and the creation of a slot.
	options := pgx.TxOptions{BeginQuery: `BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = local;
		SELECT set_config('idle_in_transaction_session_timeout', '1min', true) WHERE current_setting('idle_in_transaction_session_timeout') = '0'`}
	return Classify(pgx.BeginTxFunc(ctx, conn, options, do))
}

func lock(ctx context.Context, tx pgx.Tx, name string) error {
	_, err := tx.Exec(ctx, `SELECT pg_advisory_xact_lock(hashtextextended('relay state ' || $1::text, 0))`, pgx.QueryExecModeExec, name)
	return err
}

// Classify adds ErrUnavailable to the error of a statement on the schema, if a retry cannot help.
func Classify(err error) error {
	refusal, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || errors.Is(err, ErrUnavailable) {
		return err
	}
	switch refusal.Code {
	case "42501": // insufficient_privilege
		return fmt.Errorf("%w: %w: %w", ErrUnavailable, ErrDenied, err)
	case "42P01", "3F000", "25006": // undefined_table, invalid_schema_name, read_only_sql_transaction
		return fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	return err
}
