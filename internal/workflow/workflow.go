package workflow

import (
	"context"
	"log/slog"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/setup"
	"github.com/relay/relay/stream"
)

// Pipeline is one outbox with its stream. It holds no connection and may be copied.
type Pipeline struct {
	servers.Config                // with the set-up in effect: Given, else Stored, else the defaults
	Given          setup.Setup    // what the caller has specified
	Stored         setup.Stored   // as of Resolve
	ChangeSetup    bool           // the caller confirms that Given replaces Stored
	NewStream      stream.Options // of a stream that Setup creates; its name and subject come from Config
	CheckFunction  bool           // of a table that Setup creates: see outbox.DDLOptions
	OrderedIDs     bool           // likewise
	RepairLostSlot bool           // Run recreates a lost slot, and Setup leaves one to it
	Log            *slog.Logger
}

// ask runs a short exchange with PostgreSQL.
func (p Pipeline) ask(ctx context.Context, do func(context.Context, *pgx.Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
	defer cancel()
	return p.WithPostgres(ctx, do)
}
