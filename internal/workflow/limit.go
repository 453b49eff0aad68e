package workflow

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/setup/fit"
	"github.com/relay/relay/slot"
)

// warnLooseTables warns of each table whose constraint admits a payload that NATS does not take.
func (p Pipeline) warnLooseTables(ctx context.Context, messageBytes int) error {
	return p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		catalog, err := slot.Inspect(ctx, conn, p.Slot)
		if err != nil {
			return servers.Explain("cannot ask PostgreSQL", err)
		}
		for _, table := range catalog.Tables {
			limit, err := fit.ReadLimit(ctx, conn, table.Name)
			if err != nil {
				return servers.Explain("cannot read the constraint of "+table.Name.String(), err)
			}
			if excess := limit.Excess(messageBytes); excess != "" {
				p.Log.Warn("the table admits events that are too large for NATS", "code", finding.TableUnchecked,
					"reason", table.Name.String()+" "+excess, "fix", "relay doctor  # prints the statement that lowers the limit")
			}
		}
		return nil
	})
}
