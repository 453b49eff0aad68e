package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/outbox"
)

// The tables take turns in short rounds, so that a change of the machine's load affects all of them alike.
const insertRounds, insertsInRound = 21, 200

// measureInsert measures what the table's constraint adds to the application's INSERT.
func measureInsert(ctx context.Context, s *servers, cfg config) (_ *table, err error) {
	t := &table{
		Caption: fmt.Sprintf("CPU time of the PostgreSQL backend for a transaction that inserts one row of %d bytes, with `synchronous_commit=off`.\n"+
			"Medians of %d interleaved rounds of %d rows; the ratios are to the table without a constraint.", cfg.payload, insertRounds, insertsInRound),
		columns: []column{{"no constraint µs", 0}, {"default µs", 0}, {"ratio", 2}, {"function µs", 0}, {"function ratio", 2}},
	}
	w, err := newWorld(ctx, s, cfg)
	if err != nil {
		return nil, err
	}
	defer closing(ctx, &err, w.close)
	for _, name := range []string{"plain", "called"} {
		if _, err := outbox.Create(ctx, w.conn, outbox.Table{Schema: "public", Name: name}, outbox.DDLOptions{CheckFunction: true, OrderedIDs: true}); err != nil {
			return nil, err
		}
	}
	if _, err := w.conn.Exec(ctx, "ALTER TABLE plain DROP CONSTRAINT "+outbox.CheckName+"; SET synchronous_commit = off"); err != nil {
		return nil, err
	}
	header := new(`{"traceparent": "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"}`)
	for _, c := range []struct {
		name    string
		mode    pgx.QueryExecMode
		headers *string
	}{
		{"prepared, one header", pgx.QueryExecModeCacheStatement, header},
		{"prepared, no headers", pgx.QueryExecModeCacheStatement, nil},
		{"unprepared, one header", pgx.QueryExecModeExec, header},
		{"unprepared, no headers", pgx.QueryExecModeExec, nil},
	} {
		var columns [5][]figure
		for range insertRounds {
			var cpu [3]figure
			for i, name := range []string{"plain", "outbox", "called"} {
				if cpu[i], err = w.insertCost(ctx, name, c.mode, c.headers); err != nil {
					return nil, err
				}
			}
			for i, f := range []figure{cpu[0], cpu[1], cpu[1] / cpu[0], cpu[2], cpu[2] / cpu[0]} {
				columns[i] = append(columns[i], f)
			}
		}
		var medians []figure
		for _, column := range columns {
			slices.Sort(column)
			medians = append(medians, column[len(column)/2])
		}
		t.add(c.name, medians...)
	}
	return t, nil
}

// insertCost returns the backend's microseconds for an INSERT. They are unknown on the user's own server.
func (w *world) insertCost(ctx context.Context, table string, mode pgx.QueryExecMode, headers *string) (figure, error) {
	if w.pg == nil {
		return unknown(), nil
	}
	const frame = `{"id": 42, "text": "%s"}`
	payload := fmt.Sprintf(frame, strings.Repeat("x", max(0, w.cfg.payload-len(frame)+len("%s"))))
	statement := "INSERT INTO " + table + " (topic, aggregate_id, payload, headers) VALUES ($1, $2, $3, $4)"
	pid := int(w.conn.PgConn().PID())
	before := spentBy(pid)
	for range insertsInRound {
		if _, err := w.conn.Exec(ctx, statement, mode, "order.placed", "42", payload, headers); err != nil {
			return 0, err
		}
	}
	return (spentBy(pid).cpu - before.cpu) * 1e6 / insertsInRound, nil
}
