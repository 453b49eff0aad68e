package careless

import (
	"context"
	"database/sql"
	"net/url"
	"slices"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	_ "github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

// client is a way in which the application reaches PostgreSQL.
type client struct {
	driver string // of database/sql; "": pgx without database/sql
	mode   string // of pgx
}

var clients = []client{
	{mode: "cache_statement"},
	{mode: "cache_describe"},
	{mode: "describe_exec"},
	{mode: "exec"},
	{mode: "simple_protocol"},
	{driver: "pgx", mode: "cache_statement"},
	{driver: "pgx", mode: "exec"},
	{driver: "postgres"},
}

// createWriterRole returns the URL of a role that may only insert into the outbox.
func (r *round) createWriterRole() string {
	role := sandbox.Name(r.t)
	r.world.Exec("CREATE ROLE " + role + " LOGIN PASSWORD 'secret'; GRANT INSERT ON outbox TO " + role)
	address, err := url.Parse(r.world.Database)
	r.check(err)
	address.User = url.UserPassword(role, "secret")
	address.RawQuery = "sslmode=disable"
	return address.String()
}

// write tries each transaction, and returns when the stream has the events of those that have committed.
func (r *round) write(all []transaction) {
	for _, tx := range all {
		var events []*event
		var drafts []outbox.Draft
		for _, d := range tx.events {
			e := r.record.add(uuid.NewString(), d, r.published(d.payload))
			events = append(events, e)
			drafts = append(drafts, outbox.Draft{ID: e.id, Topic: d.topic, AggregateID: d.aggregate, Payload: d.payload, Headers: d.headers})
		}
		err := r.connect(tx.client)(outbox.Writer{PayloadType: tx.payloadType}, drafts)
		if err != nil && !r.mayRefuse(tx, err) {
			r.t.Errorf("an insert with %+v and PayloadType %q has failed: %v", tx.client, tx.payloadType, err)
		}
		for _, e := range events {
			e.writer = tx
			e.committed = err == nil
		}
	}
	r.world.WaitCount(r.record.committed())
}

// mayRefuse reports whether the application has earned the error of a transaction.
func (r *round) mayRefuse(tx transaction, err error) bool {
	if slices.ContainsFunc(tx.events, func(d draft) bool { return !fits(r.column, d.payload) }) {
		return true
	}
	wrongType := tx.assumedType() != r.column
	return wrongType && strings.Contains(err.Error(), "PayloadType")
}

// published returns the body that the message of a payload must have.
func (r *round) published(payload []byte) []byte {
	if r.column != "jsonb" || !fits(r.column, payload) {
		return payload
	}
	var normalised string
	r.check(r.world.Conn.QueryRow(r.t.Context(), "SELECT $1::text::jsonb::text", string(payload)).Scan(&normalised))
	return []byte(normalised)
}

// inserter commits events in one transaction.
type inserter func(outbox.Writer, []outbox.Draft) error

// connect returns the client's inserter, whose connection lasts for the round.
func (r *round) connect(c client) inserter {
	if r.inserters[c] != nil {
		return r.inserters[c]
	}
	address := r.writerURL
	if c.mode != "" {
		address += "&default_query_exec_mode=" + c.mode
	}
	if c.driver == "" {
		r.inserters[c] = r.connectPgx(address)
	} else {
		r.inserters[c] = r.connectSQL(c.driver, address)
	}
	return r.inserters[c]
}

func (r *round) connectPgx(address string) inserter {
	ctx := r.t.Context()
	conn, err := pgx.Connect(ctx, address)
	r.check(err)
	r.t.Cleanup(func() { conn.Close(context.WithoutCancel(ctx)) })
	return func(w outbox.Writer, drafts []outbox.Draft) error {
		return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
			_, err := w.Insert(ctx, tx, drafts...)
			return err
		})
	}
}

func (r *round) connectSQL(driver, address string) inserter {
	ctx := r.t.Context()
	db, err := sql.Open(driver, address)
	r.check(err)
	r.t.Cleanup(func() { db.Close() })
	return func(w outbox.Writer, drafts []outbox.Draft) error {
		tx, err := db.BeginTx(ctx, nil)
		r.check(err)
		defer func() { _ = tx.Rollback() }()
		if _, err := w.InsertSQL(ctx, tx, drafts...); err != nil {
			return err
		}
		return tx.Commit()
	}
}
