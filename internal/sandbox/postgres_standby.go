package sandbox

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/jackc/pgx/v5"
)

// StartStandby starts an asynchronous hot standby from a [Postgres.Backup], so it restarts p, and the standby has no
// replication slots. The caller closes the standby.
func (p *Postgres) StartStandby(ctx context.Context) (*Postgres, error) {
	if err := p.Backup(ctx); err != nil {
		return nil, err
	}
	dir, err := newFolder(ctx, p.acc, p.log)
	if err != nil {
		return nil, err
	}
	s := &Postgres{bin: p.bin, acc: p.acc, folder: dir, password: p.password, log: p.log}
	settings := fmt.Appendf(nil, "primary_conninfo = %s\nunix_socket_directories = %s\n", literal(p.URL("postgres")), literal(s.SocketDir()))
	err = errors.Join(
		os.Rename(p.folder.join(backupFolder), s.data()),
		s.acc.mkdir(s.SocketDir()),
		os.WriteFile(filepath.Join(s.data(), "standby.signal"), nil, 0o600),
		os.WriteFile(filepath.Join(s.data(), "postgresql.auto.conf"), settings, 0o600),
	)
	if err == nil {
		err = s.startAnywhere(ctx)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("start a standby: %w", err), s.Close())
	}
	return s, nil
}

// TakeOver promotes a standby and waits until it accepts writes.
func (p *Postgres) TakeOver(ctx context.Context) error {
	return p.admin(ctx, func(conn *pgx.Conn) error {
		var promoted bool
		if err := conn.QueryRow(ctx, "SELECT pg_promote()").Scan(&promoted); err != nil || promoted {
			return err
		}
		return errors.New("the standby is still in recovery a minute after pg_promote")
	})
}
