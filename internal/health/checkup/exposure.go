package checkup

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/setup/fit"
	"github.com/relay/relay/slot"
)

// checkExposure warns of tables whose events anybody can read, forge or remove.
func (s *inspection) checkExposure(ctx context.Context) (l finding.List) {
	for _, one := range s.state.Each(s.Slot) {
		err := s.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
			found, err := fit.CheckExposure(ctx, conn, one.Table)
			l = append(l, found...)
			return err
		})
		if err != nil {
			l.Unknown(fit.AboutExposure, "not checked: %s", slot.Explain(err))
		}
	}
	return l
}
