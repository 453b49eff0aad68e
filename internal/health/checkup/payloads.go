package checkup

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// PayloadSample has the size of the payloads in some rows of the table.
type PayloadSample struct {
	Rows         int64 // in the sample
	Whole        bool  // the sample is the whole table
	LargestBytes int64 // of their payloads, as in the message
}

// payloads merges the payload samples of all tables into one, which is nil if no table has a sample. err is set if the
// sampling of any table has failed.
func (e Postgres) payloads() (all *PayloadSample, err error) {
	for _, t := range e.Facts {
		switch {
		case t.PayloadErr != nil:
			err = t.PayloadErr
		case t.Payload != nil && all == nil:
			all = new(*t.Payload)
		case t.Payload != nil:
			all.Rows += t.Payload.Rows
			all.Whole = all.Whole && t.Payload.Whole
			all.LargestBytes = max(all.LargestBytes, t.Payload.LargestBytes)
		}
	}
	return all, err
}

// measurePayloads samples the payloads of each table whose rows the role can see, and stores the sample or its error in
// the table's entry of e.Facts. That is a map, so the caller sees the result despite the value receiver.
func (e Postgres) measurePayloads(ctx context.Context, conn *pgx.Conn, cfg slot.Config) {
	for cfg, one := range e.each(cfg) {
		t := one.Table
		payload := cfg.Layout.Column(outbox.ColumnPayload)
		if t.HoldsRows() && t.Column(payload) != nil && seesAllRows(t) {
			one.Payload, one.PayloadErr = samplePayloads(ctx, conn, cfg, t.Column(payload).Type)
			e.Facts[cfg.Table] = one.TableFacts
		}
	}
}

// seesAllRows reports whether the role may read the table, and no row-level security hides rows from it.
func seesAllRows(t *slot.Table) bool {
	return t.Rights.Schema && t.Rights.Select && !t.Rights.RowSecurity
}

// beginBrief begins a transaction that only reads, and gives up early in a large or locked table.
const beginBrief = "BEGIN READ ONLY; SET LOCAL statement_timeout = '3s'; SET LOCAL lock_timeout = '1s'"

// samplePages is the number of pages to read from a large table.
const samplePages = 200

// samplePayloads counts the rows and finds the largest payload of a small table, or of about samplePages pages of a
// large one. The first query counts the pages, over all partitions. The second picks the three largest payloads by
// their stored sizes, which PostgreSQL knows without reading values that are stored out of line, and reads only those
// three for their real length.
func samplePayloads(ctx context.Context, conn *pgx.Conn, cfg slot.Config, payloadType string) (*PayloadSample, error) {
	table := cfg.Table
	payload := cfg.Column(outbox.ColumnPayload)
	length := "octet_length(payload::text)"
	if payloadType == "bytea" {
		length = "octet_length(payload)"
	}
	s := &PayloadSample{}
	err := pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{BeginQuery: beginBrief}, func(tx pgx.Tx) error {
		var pages int64
		err := tx.QueryRow(ctx, `
			SELECT coalesce((SELECT sum(pg_relation_size(p.relid)) FROM pg_partition_tree(t.oid) p WHERE p.isleaf),
				pg_relation_size(t.oid))::bigint / current_setting('block_size')::int FROM (SELECT to_regclass($1::text)) t(oid)`,
			pgx.QueryExecModeExec, table.SQL()).Scan(&pages)
		if err != nil {
			return err
		}
		s.Whole = pages <= samplePages
		percent := 100 * min(1, samplePages/float64(max(pages, 1))) // of the pages, so that about samplePages are read
		return tx.QueryRow(ctx, fmt.Sprintf(`
			WITH sampled AS MATERIALIZED (SELECT %[1]s AS payload, pg_column_size(%[1]s) AS stored FROM %[2]s TABLESAMPLE SYSTEM (%[3]f)),
			largest AS (SELECT payload FROM sampled ORDER BY stored DESC NULLS LAST LIMIT 3)
			SELECT (SELECT count(*) FROM sampled), coalesce(max(%[4]s), 0) FROM largest`, payload, table.SQL(), percent, length),
			pgx.QueryExecModeExec).Scan(&s.Rows, &s.LargestBytes)
	})
	if err != nil {
		return nil, err
	}
	return s, nil
}
