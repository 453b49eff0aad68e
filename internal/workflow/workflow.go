// Package workflow implements what can be done with an outbox and its stream as a pair: set up, run, verify, repair, prune.
//
// The command line and package pipeline are both thin callers. Nothing here prints, handles signals, opens a port or tunes
// the runtime.
package workflow

import (
	"context"
	"log/slog"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/servers"
)

// Pipeline is one outbox with its stream. It holds no connection and may be copied.
type Pipeline struct {
	servers.Config
	Log *slog.Logger
}

// ask runs a short exchange with PostgreSQL.
func (p Pipeline) ask(ctx context.Context, do func(context.Context, *pgx.Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
	defer cancel()
	return p.WithPostgres(ctx, do)
}
