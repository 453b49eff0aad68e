package slot

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

const systemSQL = `SELECT system_identifier::text FROM pg_catalog.pg_control_system()`

// identified has the last answer of each server, by address. IDENTIFY_SYSTEM takes a walsender, and a relay inspects
// its server every few seconds.
var identified sync.Map

type identification struct {
	started time.Time // the server's start: another cluster at this address has another one
	id      string    // empty if the server did not answer
	at      time.Time // of the attempt
}

// systemID returns the cluster's system identifier. Where pg_control_system() is revoked, a replication connection
// reports it. It is empty if the role can use neither, or if that connection fails.
//
// The answer is cached for each address until the server restarts. A failed replication connection is tried again after
// a minute.
func (s State) systemID(ctx context.Context, conn *pgx.Conn) (id string, err error) {
	mayIdentify := s.CanReplicate && s.WALLevel == "logical" && conn.Config().Connect2Options == nil
	if !s.MayReadSystem && !mayIdentify {
		return "", nil
	}
	const retryAfter = time.Minute // each refused attempt is a line in the server's log
	cached, _ := identified.Load(s.Where)
	if last, known := cached.(identification); known && last.started.Equal(s.Started) {
		tooSoonToRetry := !s.MayReadSystem && time.Since(last.at) < retryAfter
		if last.id != "" || tooSoonToRetry {
			return last.id, nil
		}
	}
	if !s.MayReadSystem {
		id, _ = IdentifySystem(ctx, &conn.Config().Config) // doctor reports why replication connections fail
	} else if err := conn.QueryRow(ctx, systemSQL, pgx.QueryExecModeExec).Scan(&id); err != nil {
		return "", err
	}
	if ctx.Err() != nil {
		return "", context.Cause(ctx)
	}
	identified.Store(s.Where, identification{started: s.Started, id: id, at: time.Now()})
	return id, nil
}

// IdentifySystem returns the system identifier over a replication connection, which it opens with the settings of an
// ordinary one. Those must come from ParseConfig, because pgx.Connect2 makes no replication connections.
func IdentifySystem(ctx context.Context, base *pgconn.Config) (string, error) {
	if base.RuntimeParams == nil {
		return "", errors.New("a replication connection needs a configuration from pgx.ParseConfig")
	}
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
