package slot

import (
	"context"
	"sync"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

const systemSQL = `SELECT system_identifier::text FROM pg_catalog.pg_control_system()`

// identified has the last answer of each server to IDENTIFY_SYSTEM, by address. That command takes a walsender, and a relay
// inspects its server every few seconds.
var identified sync.Map

type identification struct {
	started string    // the server's start: another cluster at this address has another one
	id      string    // empty if the server did not answer
	at      time.Time // of the attempt
}

// systemID returns the cluster's system identifier. Where pg_control_system() is revoked, a replication connection reports it.
// It is empty if the role can use neither.
func (s State) systemID(ctx context.Context, conn *pgx.Conn) (id string, err error) {
	if s.MayReadSystem {
		err = conn.QueryRow(ctx, systemSQL, pgx.QueryExecModeExec).Scan(&id)
		return id, err
	}
	if !s.CanReplicate || s.WALLevel != "logical" {
		return "", nil
	}
	var started string
	if err := conn.QueryRow(ctx, `SELECT extract(epoch FROM pg_postmaster_start_time())::text`, pgx.QueryExecModeExec).Scan(&started); err != nil {
		return "", err
	}
	const retryAfter = time.Minute // each refused attempt is a line in the server's log
	cached, _ := identified.Load(s.Where)
	if last, known := cached.(identification); known && last.started == started {
		if last.id != "" || time.Since(last.at) < retryAfter {
			return last.id, nil
		}
	}
	id, _ = IdentifySystem(ctx, &conn.Config().Config) // doctor reports why replication connections fail
	if ctx.Err() != nil {
		return "", context.Cause(ctx)
	}
	identified.Store(s.Where, identification{started, id, time.Now()})
	return id, nil
}

// IdentifySystem returns the system identifier over a replication connection, which it opens with the settings of an ordinary one.
func IdentifySystem(ctx context.Context, base *pgconn.Config) (string, error) {
	config := base.Copy()
	config.RuntimeParams["replication"] = "database"
	conn, err := pgconn.ConnectConfig(ctx, config)
	if err != nil {
		return "", err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
	system, err := pglogrepl.IdentifySystem(ctx, conn)
	return system.SystemID, err
}
