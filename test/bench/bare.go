package main

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// bareReader is the floor for the cost of logical decoding: it asks for streaming, holds nothing and publishes nothing.
type bareReader struct {
	onRow func(message []byte) error // may be nil

	events  atomic.Int64  // of committed transactions
	longest time.Duration // from the commit of an event to its arrival; valid when read has returned

	streamed map[uint32]int64 // rows by top-level xid
	block    uint32           // the xid of the current stream block, or 0
	rows     int64            // of the current whole transaction
	commitAt time.Time        // of the same
	readTo   pglogrepl.LSN
}

// read reads a lane's slot until ctx ends.
func (r *bareReader) read(ctx context.Context, database, name string) (err error) {
	config, err := pgconn.ParseConfig(database)
	if err != nil {
		return err
	}
	config.RuntimeParams["replication"] = "database"
	conn, err := pgconn.ConnectConfig(ctx, config)
	if err != nil {
		return err
	}
	defer closing(ctx, &err, conn.Close)
	err = pglogrepl.StartReplication(ctx, conn, name, 0, pglogrepl.StartReplicationOptions{
		PluginArgs: []string{"proto_version '2'", "streaming 'on'", "publication_names '" + name + "'"},
	})
	r.streamed = map[uint32]int64{}
	for err == nil {
		err = r.readAndReport(ctx, conn)
	}
	return fmt.Errorf("bare reader: %w", err)
}

// readAndReport reads for a tenth of a second, and then sends a status update. It does so even if nothing has arrived,
// because the walsender of PostgreSQL 18 can sleep through a commit until an update wakes it.
func (r *bareReader) readAndReport(ctx context.Context, conn *pgconn.PgConn) error {
	due := time.Now().Add(100 * time.Millisecond)
	if err := conn.Conn().SetReadDeadline(due); err != nil {
		return err
	}
	for time.Now().Before(due) {
		err := r.receive(ctx, conn)
		if pgconn.Timeout(err) && ctx.Err() == nil {
			break
		}
		if err != nil {
			return err
		}
	}
	return pglogrepl.SendStandbyStatusUpdate(ctx, conn, pglogrepl.StandbyStatusUpdate{WALWritePosition: r.readTo})
}

func (r *bareReader) receive(ctx context.Context, conn *pgconn.PgConn) error {
	message, err := conn.ReceiveMessage(ctx)
	if err != nil {
		return err
	}
	switch m := message.(type) {
	case *pgproto3.ErrorResponse:
		return pgconn.ErrorResponseToPgError(m)
	case *pgproto3.CopyData:
		return r.take(m.Data)
	}
	return nil
}

func (r *bareReader) take(data []byte) error {
	if data[0] != pglogrepl.XLogDataByteID {
		return nil
	}
	wal, err := pglogrepl.ParseXLogData(data[1:])
	if err != nil {
		return err
	}
	if wal.WALData[0] == 'I' { // counted without parsing
		if r.block == 0 {
			r.rows++
		} else {
			r.streamed[r.block]++
		}
		if r.onRow != nil {
			return r.onRow(wal.WALData)
		}
		return nil
	}
	message, err := pglogrepl.ParseV2(wal.WALData, r.block != 0)
	switch m := message.(type) {
	case *pglogrepl.BeginMessage:
		r.commitAt = m.CommitTime
	case *pglogrepl.StreamStartMessageV2:
		r.block = m.Xid
	case *pglogrepl.StreamStopMessageV2:
		r.block = 0
	case *pglogrepl.StreamCommitMessageV2:
		r.committed(r.streamed[m.Xid], m.CommitTime, m.TransactionEndLSN)
	case *pglogrepl.CommitMessage:
		r.committed(r.rows, m.CommitTime, m.TransactionEndLSN)
		r.rows = 0
	}
	return err
}

func (r *bareReader) committed(events int64, at time.Time, end pglogrepl.LSN) {
	if r.readTo = end; events > 0 {
		r.longest = max(r.longest, time.Since(at))
		r.events.Add(events)
	}
}
