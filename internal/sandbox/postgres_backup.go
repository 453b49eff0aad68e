package sandbox

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

const backupFolder = "backup"

// Backup stops the server, copies its data, and starts the server again. Like every base backup, the copy has no
// replication slots. A second Backup replaces the first.
func (p *Postgres) Backup(ctx context.Context) error {
	if err := p.CopyDisk(ctx); err != nil {
		return err
	}
	slots, err := filepath.Glob(filepath.Join(p.folder.join(backupFolder), "pg_replslot", "*"))
	for _, slot := range slots {
		err = errors.Join(err, os.RemoveAll(slot))
	}
	return err
}

// CopyDisk is like [Postgres.Backup], but the copy has the replication slots, as a snapshot of the disk does.
func (p *Postgres) CopyDisk(ctx context.Context) error {
	err := p.Stop(ctx, Fast)
	if err == nil {
		err = p.copyData(ctx)
	}
	if err != nil {
		return fmt.Errorf("back up PostgreSQL: %w", errors.Join(err, p.Start(ctx)))
	}
	return p.Start(ctx)
}

func (p *Postgres) copyData(ctx context.Context) error {
	to := p.folder.join(backupFolder)
	if err := os.RemoveAll(to); err != nil {
		return err
	}
	return copyFolder(ctx, p.data(), to)
}

// StartCopy starts a copy of a stopped server, which is much cheaper than initdb. The caller closes the copy.
func (p *Postgres) StartCopy(ctx context.Context, cfg PostgresConfig) (*Postgres, error) {
	c, err := p.clone(ctx, p.log)
	if err != nil {
		return nil, err
	}
	return c.launch(ctx, cfg)
}

// Restore ends the server as a crash does, puts the data of the last Backup in place of its own, and starts the server
// again. The backup is used up.
func (p *Postgres) Restore(ctx context.Context) error {
	err := p.Stop(ctx, Immediate)
	if err == nil {
		err = os.RemoveAll(p.data())
	}
	if err == nil {
		err = os.Rename(p.folder.join(backupFolder), p.data())
	}
	if err != nil {
		return fmt.Errorf("restore PostgreSQL: %w", err)
	}
	return p.Start(ctx)
}

// RestoreTo is [Postgres.Restore] with a point-in-time recovery: it replays the server's WAL up to a restore point, and promotes
// the server. pg_wal stands in for the archive, so it must still have all WAL since the Backup.
func (p *Postgres) RestoreTo(ctx context.Context, restorePoint string) error {
	archive, backup := p.folder.join("archive"), p.folder.join(backupFolder)
	if err := p.Stop(ctx, Immediate); err != nil {
		return err
	}
	settings, err := os.ReadFile(filepath.Join(backup, "postgresql.auto.conf"))
	if err != nil {
		return err
	}
	// Without hot_standby the server accepts connections only after its promotion.
	settings = fmt.Appendf(settings, "restore_command = %s\nrecovery_target_name = %s\nrecovery_target_action = promote\nhot_standby = off\n",
		literal(`cp "../archive/%f" "%p"`), literal(restorePoint))
	if err := errors.Join(
		os.Rename(filepath.Join(p.data(), "pg_wal"), archive),
		os.WriteFile(filepath.Join(backup, "postgresql.auto.conf"), settings, 0o600),
		os.WriteFile(filepath.Join(backup, "recovery.signal"), nil, 0o600),
	); err != nil {
		return fmt.Errorf("prepare the recovery of PostgreSQL: %w", err)
	}
	return errors.Join(p.Restore(ctx), os.RemoveAll(archive))
}
