package sandbox

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// Program returns the path of one of the server's programs. A downloaded installation lacks pg_dump, pg_upgrade and most others.
func (p *Postgres) Program(name string) (path string, found bool) {
	path = filepath.Join(p.bin.dir, name)
	_, err := os.Stat(path)
	return path, err == nil
}

// Upgrade stops the server, moves its data into a new cluster of the same version with pg_upgrade, and starts that one at
// the same address. From version 17 on, the logical replication slots are kept. The settings of ALTER SYSTEM are not, so
// configure is called while the new cluster runs and is still empty.
func (p *Postgres) Upgrade(ctx context.Context, configure func()) error {
	const conf = "postgresql.conf"
	old := p.folder.join("old")
	if err := p.Stop(ctx, Fast); err != nil {
		return err
	}
	if err := os.Rename(p.data(), old); err != nil {
		return err
	}
	if err := p.initdb(ctx); err != nil {
		return err
	}
	settings, err := os.ReadFile(filepath.Join(old, conf))
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(p.data(), conf), settings, 0o600); err != nil {
		return err
	}
	if err := p.Start(ctx); err != nil {
		return err
	}
	configure()
	if err := p.Stop(ctx, Fast); err != nil {
		return err
	}
	err = p.runProgram(ctx, []string{"PGPASSWORD=" + p.password}, "pg_upgrade",
		"-b", p.bin.dir, "-B", p.bin.dir, "-d", old, "-D", p.data(), "-U", Superuser, "--socketdir", p.SocketDir())
	if err := errors.Join(err, os.RemoveAll(old)); err != nil {
		return fmt.Errorf("upgrade PostgreSQL: %w", err)
	}
	return p.Start(ctx)
}
