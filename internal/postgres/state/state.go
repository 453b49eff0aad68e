// Package state stores what relay remembers about a slot, in the schema relay_state of the outbox's database.
//
// Each slot has a few independent sections, one JSON document each. Delivery never depends on them: callers treat
// [ErrUnavailable] as "nothing is known".
//
// # Tests
//
// Its tests are in other packages (RELAY_TEST_RUN=long adds the slow ones):
//
//	go test ./test/evidence ./internal/workflow
package state

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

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

func (s Section[T]) query(slot string) Statement {
	return Statement{`SELECT version, value, xmin <> written_by::xid FROM relay_state.slots WHERE slot = $1 AND section = $2`, []any{slot, s.Name}}
}

// Load reads the document. An error aborts the transaction that conn is in.
func (s Section[T]) Load(ctx context.Context, conn *pgx.Conn, slot string) (Record[T], error) {
	return s.decode(Send(ctx, conn, s.query(slot)))
}

// decode returns the document in the result of Section.query, or a zero record if there is no row. err is the query's
// error. A damaged document, or one of a later release, is ErrUnavailable.
func (s Section[T]) decode(rows [][][]byte, err error) (r Record[T], _ error) {
	if err != nil || len(rows) == 0 {
		return r, Classify(err)
	}
	const versionColumn, valueColumn, restoredColumn = 0, 1, 2
	row := rows[0]
	version, _ := strconv.Atoi(string(row[versionColumn])) // the column is an integer
	r.Restored = string(row[restoredColumn]) == "t"
	if version > s.Version {
		return r, fmt.Errorf("%w: section %q has version %d, of a later release", ErrUnavailable, s.Name, version)
	}
	if err := json.Unmarshal(row[valueColumn], &r.Value); err != nil {
		return Record[T]{}, fmt.Errorf("%w: section %q is damaged: %w", ErrUnavailable, s.Name, err)
	}
	r.Found = true
	return r, nil
}

// Update reads, changes and writes the document under a lock, in two round trips. change runs inside the transaction.
// An unchanged document is not written, so an idle relay produces no WAL.
func (s Section[T]) Update(ctx context.Context, conn *pgx.Conn, slot string, change func(*Record[T]) error) (err error) {
	defer func() { err = Classify(end(ctx, conn, err)) }()
	r, err := s.decode(begin(ctx, conn, lock(slot+" "+s.Name), s.query(slot)))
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
	if conn.PgConn().TxStatus() == 'E' { // change has passed over an error, and COMMIT would roll back without one
		return pgx.ErrTxCommitRollback
	}
	after, err := json.Marshal(r.Value)
	if err != nil {
		return err
	}
	var write []Statement // stays empty for an unchanged document
	// A restored row is written even if it is unchanged, so that it no longer counts as restored.
	if !r.Found || r.Restored || !bytes.Equal(before, after) {
		write = append(write, s.upsert(slot, r.Value, after))
	}
	_, err = Send(ctx, conn, append(write, Statement{SQL: "COMMIT"})...)
	return err
}

// upsert returns the statement that stores a slot's document, which is given as a value and as its JSON.
func (s Section[T]) upsert(slot string, value T, encoded []byte) Statement {
	version := s.Version
	if document, is := any(value).(versioned); is { // the version that it needs depends on its content
		version = document.ReaderVersion()
	}
	return Statement{
		`INSERT INTO relay_state.slots VALUES ($1, $2, $3, $4::jsonb, pg_current_xact_id())
			ON CONFLICT (slot, section) DO UPDATE SET version = excluded.version, value = excluded.value, written_by = excluded.written_by`,
		[]any{slot, s.Name, version, string(encoded)},
	}
}

// Write runs a transaction that changes the state.
func Write(ctx context.Context, conn *pgx.Conn, do func(pgx.Tx) error) error {
	return Classify(pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{BeginQuery: strings.Join(opening, "; ")}, do))
}

func lock(name string) Statement {
	return Statement{`SELECT pg_advisory_xact_lock(hashtextextended('relay state ' || $1::text, 0))`, []any{name}}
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
