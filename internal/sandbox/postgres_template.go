package sandbox

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/jackc/pgx/v5"
)

// templates has one result of initdb for each major version: a copy takes a tenth of initdb's CPU time. It is safe for
// concurrent use.
type templates struct {
	mu      sync.Mutex
	byMajor map[int]*Postgres // never started; the default version is under 0 as well
}

// start starts a server on a copy of the template.
func (ts *templates) start(ctx context.Context, cfg PostgresConfig) (*Postgres, error) {
	template, err := ts.get(ctx, cfg)
	if err != nil {
		return nil, err
	}
	p, err := template.clone(ctx, cfg.Logger)
	if err != nil {
		return nil, err
	}
	if _, err := p.launch(ctx, cfg); err != nil {
		return nil, err
	}
	if err := p.warmUp(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("warm up a PostgreSQL %s: %w", p.bin.version, err), p.Close())
	}
	return p, nil
}

// warmUp makes a checkpoint, so that the time of the last one does not depend on the template's age. It connects to
// template1, because that writes the relcache init file, which each new database then inherits instead of building it.
func (p *Postgres) warmUp(ctx context.Context) error {
	conn, err := pgx.Connect(ctx, p.URL("template1"))
	if err != nil {
		return err
	}
	_, err = conn.Exec(ctx, "CHECKPOINT")
	return errors.Join(err, conn.Close(ctx))
}

func (ts *templates) get(ctx context.Context, cfg PostgresConfig) (*Postgres, error) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if p := ts.byMajor[cfg.Major]; p != nil {
		return p, nil
	}
	p, err := newTemplate(ctx, cfg)
	if err != nil {
		return nil, err
	}
	ts.byMajor[cfg.Major] = p
	if ts.byMajor[p.Major()] == nil {
		ts.byMajor[p.Major()] = p
	}
	return p, nil
}

func (ts *templates) close() error {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	var err error
	for _, p := range ts.byMajor {
		err = errors.Join(err, p.Close())
	}
	return err
}

// newTemplate uses the user's cache, if there is one. A shared folder would not do, because the template has a password.
func newTemplate(ctx context.Context, cfg PostgresConfig) (*Postgres, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return initPostgres(ctx, cfg)
	}
	return cachedTemplate(ctx, filepath.Join(cache, cacheName), cfg)
}

// cachedTemplate returns the result of initdb that an earlier program has left in the cache. Without one it runs initdb,
// and leaves a copy there. A cache that cannot be written only costs time.
func cachedTemplate(ctx context.Context, cache string, cfg PostgresConfig) (*Postgres, error) {
	p, err := findPostgres(ctx, cfg)
	if err != nil {
		return nil, err
	}
	path := filepath.Join(cache, p.templateName())
	if password, err := os.ReadFile(filepath.Join(path, passwordFile)); err == nil {
		p.folder = &folder{path: path}
		p.password = string(password)
		p.closed = true // so Close leaves the folder
		return p, nil
	}
	if err := p.create(ctx); err != nil {
		return nil, err
	}
	if err := p.keepAt(ctx, path); err != nil {
		cfg.Logger.DebugContext(ctx, "the template is not kept", "folder", path, "err", err)
	}
	return p, nil
}

// templateName names the result of initdb after all that it depends on.
func (p *Postgres) templateName() string {
	zone, _ := os.ReadFile("/etc/localtime") // it applies without TZ, and may be missing
	inputs := fmt.Sprintln(p.bin.dir, initdbOptions(), os.Geteuid(), p.acc.credential, os.Getenv("TZ"), zone)
	sum := sha256.Sum256([]byte(inputs))
	return fmt.Sprintf("template-%s-%x", p.bin.version, sum[:8])
}

// keepAt copies the data folder and the password to path, which appears whole or not at all. If several programs
// try at once, the first one wins.
func (p *Postgres) keepAt(ctx context.Context, path string) error {
	cache := filepath.Dir(path)
	if err := os.MkdirAll(cache, 0o755); err != nil {
		return err
	}
	draft, err := newFolderIn(ctx, cache, p.log)
	if err != nil {
		return err
	}
	defer draft.remove() //nolint:errcheck // the next sweep tries again
	if err := copyFolder(ctx, p.data(), draft.join(dataFolder)); err != nil {
		return err
	}
	if err := os.WriteFile(draft.join(passwordFile), []byte(p.password), 0o600); err != nil {
		return err
	}
	// Without saved statistics a server resets them at its start, so their age does not depend on the template's.
	statistics := filepath.Join(draft.join(dataFolder), "pg_stat")
	if err := os.RemoveAll(statistics); err != nil {
		return err
	}
	if err := p.acc.mkdir(statistics); err != nil {
		return err
	}
	syscall.Sync() // a loss of power must not leave a template with empty files
	return os.Rename(draft.path, path)
}
