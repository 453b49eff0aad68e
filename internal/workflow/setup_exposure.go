package workflow

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/setup/fit"
	"github.com/relay/relay/slot"
)

// warnExposedTables warns of each table that strangers can reach. Default privileges can open a table that setup has
// just created. Delivery does not depend on the answer, so a failure to get it does not stop the set-up.
func (p Pipeline) warnExposedTables(ctx context.Context) {
	err := p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		catalog, err := slot.Inspect(ctx, conn, p.Slot)
		if err != nil {
			return err
		}
		for _, one := range catalog.Each(p.Slot) {
			found, err := fit.CheckExposure(ctx, conn, one.Table)
			if err != nil {
				return err
			}
			for _, f := range found {
				p.Log.Warn("strangers can reach the outbox", "code", f.Code, "reason", f.Text, "fix", f.Fix)
			}
		}
		return nil
	})
	if err != nil && ctx.Err() == nil {
		p.Log.Info("could not check who can reach the outbox; relay doctor checks that, too", "err", err)
	}
}
