package sandbox

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os/exec"
	"path/filepath"
	"syscall"
)

// Site is a temporary folder for servers that the caller runs itself, such as a PostgreSQL under a cluster manager.
type Site struct {
	Dir string // belongs to the user of [ServerCredential]

	folder *folder
}

// NewSite creates a Site.
func NewSite(ctx context.Context) (*Site, error) {
	acc, err := serverAccount()
	if err != nil {
		return nil, err
	}
	f, err := newFolder(ctx, acc, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, err
	}
	s := &Site{Dir: f.join("site"), folder: f}
	if err := acc.mkdir(s.Dir); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// Close removes the folder.
func (s *Site) Close() error { return s.folder.remove() }

// ServerCredential returns the user that runs PostgreSQL, or nil for the user of this process.
func ServerCredential() (*syscall.Credential, error) {
	acc, err := serverAccount()
	return acc.credential, err
}

// FreeAddr returns a free host:port, which no other sandbox takes while this program runs.
func FreeAddr(ctx context.Context) (string, error) {
	port, err := freePort(ctx)
	return fmt.Sprintf("%s:%d", loopback, port), err
}

// FullPostgres finds the bin folder of an installation that has pg_basebackup and the other utilities, which the
// sandbox's downloads lack. Major 0 accepts any supported version.
func FullPostgres(ctx context.Context, major int) (dir, version string, err error) {
	acc, err := serverAccount()
	if err != nil {
		return "", "", err
	}
	found, err := installed(ctx, acc)
	if err != nil {
		return "", "", err
	}
	for _, b := range found {
		if _, err := exec.LookPath(filepath.Join(b.dir, "pg_basebackup")); err == nil && (major == 0 || b.major == major) {
			return b.dir, b.version, nil
		}
	}
	return "", "", ErrNoPostgres
}
