package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
)

const (
	recordEvery = 15 * time.Second
	recordPiece = 20_000 // changes in one read, which then continues to the end of the transaction
)

// record has the committed events in the order of their commits. It reads them from a slot that no relay knows, in
// pieces, so that PostgreSQL need not keep the WAL of a long run. It belongs to one goroutine at a time.
type record struct {
	world  *world
	all    sync.WaitGroup
	cancel context.CancelFunc

	commits []commit
	last    pglogrepl.LSN // commit LSN of the last transaction in commits
}

func (w *world) keepRecord(ctx context.Context) *record {
	ctx, cancel := context.WithCancel(ctx)
	r := &record{world: w, cancel: cancel}
	r.all.Go(func() {
		for sleep(ctx, recordEvery) {
			for changes := recordPiece; changes >= recordPiece && ctx.Err() == nil; { // a full piece: more may follow
				// The backend of a cancelled read would still hold the slot when complete needs it.
				changes, _ = r.piece(context.WithoutCancel(ctx)) // PostgreSQL may be unreachable: the next round reads the same again
			}
		}
	})
	return r
}

func (r *record) stop() {
	r.cancel()
	r.all.Wait()
}

// complete reads the rest of the slot and returns all commits.
func (r *record) complete(ctx context.Context) ([]commit, error) {
	r.stop()
	for {
		changes, err := r.piece(ctx)
		if err != nil {
			return nil, fmt.Errorf("read the record of the commits: %w", err)
		}
		if changes == 0 {
			return r.commits, nil
		}
	}
}

// trust returns an error unless the outbox table has the same events as the record.
func (r *record) trust(ctx context.Context) error {
	missing := make(map[string]bool, len(r.commits))
	for _, c := range r.commits {
		missing[c.id] = true
	}
	if len(missing) != len(r.commits) {
		return fmt.Errorf("the record of the commits cannot be trusted: it has %d events, %d of them twice",
			len(r.commits), len(r.commits)-len(missing))
	}
	n := 0
	err := r.world.doWithin(ctx, time.Minute, func(conn *pgx.Conn) error {
		rows, err := conn.Query(ctx, "SELECT id::text FROM outbox")
		if err != nil {
			return err
		}
		defer rows.Close()
		for ; rows.Next(); n++ {
			var id string
			if err := rows.Scan(&id); err != nil {
				return err
			}
			delete(missing, id)
		}
		return rows.Err()
	})
	if err == nil && (n != len(r.commits) || len(missing) > 0) {
		err = fmt.Errorf("the record of the commits cannot be trusted: it has %d events, of which the table with %d events lacks %d",
			len(r.commits), n, len(missing))
	}
	return err
}

// piece reads a piece and then advances the slot: in this order no commit is missed. After a crash, PostgreSQL may send
// a transaction again; its LSN shows that it was read before.
func (r *record) piece(ctx context.Context) (changes int, err error) {
	err = r.world.doWithin(ctx, time.Minute, func(conn *pgx.Conn) error {
		var read []commit
		var last, end pglogrepl.LSN
		read, changes, last, end, err = peekRecord(ctx, conn, r.last)
		if err != nil || changes == 0 {
			return err
		}
		r.commits, r.last = append(r.commits, read...), max(r.last, last)
		_, err = conn.Exec(ctx, "SELECT pg_replication_slot_advance($1, $2::pg_lsn)", recordName, end.String())
		return err
	})
	return changes, err
}

// peekRecord reads the slot without advancing it, and skips transactions up to the commit LSN after. last and end are
// the commit LSN and the end of the last transaction.
func peekRecord(ctx context.Context, conn *pgx.Conn, after pglogrepl.LSN) (
	read []commit, changes int, last, end pglogrepl.LSN, err error,
) {
	rows, err := conn.Query(ctx, `SELECT data
		FROM pg_logical_slot_peek_binary_changes($1, NULL, $2, 'proto_version', '1', 'publication_names', $3)`,
		recordName, recordPiece, recordName)
	if err != nil {
		return nil, 0, 0, 0, err
	}
	defer rows.Close()
	var begin *pglogrepl.BeginMessage
	var ids []string
	for rows.Next() {
		var data []byte
		if err := rows.Scan(&data); err != nil {
			return nil, 0, 0, 0, err
		}
		m, err := pglogrepl.Parse(data)
		if err != nil {
			return nil, 0, 0, 0, err
		}
		changes++
		switch m := m.(type) {
		case *pglogrepl.BeginMessage:
			begin, ids = m, nil
		case *pglogrepl.InsertMessage:
			ids = append(ids, string(m.Tuple.Columns[0].Data)) // id is the first column
		case *pglogrepl.CommitMessage:
			last, end = begin.FinalLSN, m.TransactionEndLSN
			if last <= after {
				continue // read before
			}
			for _, id := range ids {
				read = append(read, commit{id: id, end: end, at: begin.CommitTime})
			}
		}
	}
	return read, changes, last, end, rows.Err()
}
