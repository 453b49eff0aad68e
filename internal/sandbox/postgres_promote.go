package sandbox

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/jackc/pgx/v5"
)

// Promote restarts the server as a standby and promotes it. It continues on a new timeline with all its data and
// replication slots, as after a switchover to a standby that had copies of the slots.
func (p *Postgres) Promote(ctx context.Context) error {
	err := p.Stop(ctx, Fast)
	if err == nil {
		err = os.WriteFile(filepath.Join(p.data(), "standby.signal"), nil, 0o600)
	}
	if err == nil {
		err = p.Start(ctx)
	}
	if err == nil {
		err = p.admin(ctx, func(conn *pgx.Conn) error {
			// The control file names the new timeline only after a checkpoint.
			_, err := conn.Exec(ctx, "SELECT pg_promote(); CHECKPOINT")
			return err
		})
	}
	if err != nil {
		return fmt.Errorf("promote PostgreSQL: %w", err)
	}
	return nil
}
