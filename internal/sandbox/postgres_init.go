package sandbox

import (
	"context"
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
)

// initPostgres returns a server that is not configured yet, with a data folder from initdb.
func initPostgres(ctx context.Context, cfg PostgresConfig) (*Postgres, error) {
	acc, err := serverAccount()
	if err != nil {
		return nil, err
	}
	bin, err := findBinaries(ctx, cfg.Major, acc, cfg.Logger)
	if err != nil {
		return nil, err
	}
	dir, err := newFolder(ctx, acc, cfg.Logger)
	if err != nil {
		return nil, err
	}
	p := &Postgres{bin: bin, acc: acc, folder: dir, password: rand.Text(), log: cfg.Logger}
	if err := p.initdb(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("create a PostgreSQL %s: %w", bin.version, err), p.Close())
	}
	return p, nil
}

func (p *Postgres) initdb(ctx context.Context) error {
	if err := p.acc.mkdir(p.data()); err != nil {
		return err
	}
	secret, err := scramSecret(p.password)
	if err != nil {
		return err
	}
	pwfile := p.folder.join(passwordFile)
	if err := os.WriteFile(pwfile, []byte(secret), 0o600); err != nil {
		return err
	}
	if err := p.acc.own(pwfile); err != nil {
		return err
	}
	return p.runProgram(ctx, nil, "initdb", "-D", p.data(), "-U", Superuser, "--pwfile", pwfile, "-A", "scram-sha-256",
		"-E", "UTF8", "--locale=C", "-T", "english", "--no-sync", "--no-instructions")
}

// runProgram runs one of the server's programs to its end, as the server's account and in the data folder.
func (p *Postgres) runProgram(ctx context.Context, env []string, name string, args ...string) error {
	proc, err := StartProcess(ctx, ProcessConfig{
		Path: filepath.Join(p.bin.dir, name), Args: args,
		Env: append(serverEnv(), env...), onlyEnv: true, Dir: p.data(), credential: p.acc.credential,
	})
	if err != nil {
		return err
	}
	code, err := proc.Wait(ctx)
	if err != nil {
		return errors.Join(err, proc.Close())
	}
	if code != 0 {
		return fmt.Errorf("%s: exit code %d: %s", name, code, strings.TrimSpace(proc.Tail()))
	}
	return nil
}

// scramSecret returns a password in the format of pg_authid, with one iteration instead of 4096. A random password
// needs no key stretching, and the client pays for it on every connection.
func scramSecret(password string) (string, error) {
	const iterations = 1
	salt := []byte(rand.Text())
	salted, err := pbkdf2.Key(sha256.New, password, salt, iterations, sha256.Size)
	if err != nil {
		return "", err
	}
	key := func(name string) []byte {
		mac := hmac.New(sha256.New, salted)
		mac.Write([]byte(name))
		return mac.Sum(nil)
	}
	stored, text := sha256.Sum256(key("Client Key")), base64.StdEncoding.EncodeToString
	return fmt.Sprintf("SCRAM-SHA-256$%d:%s$%s:%s", iterations, text(salt), text(stored[:]), text(key("Server Key"))), nil
}

// templates keeps one result of initdb for each major version: a copy takes a tenth of initdb's CPU time. It is safe for
// concurrent use.
type templates struct {
	mu      sync.Mutex
	byMajor map[int]*Postgres // never started; the default version is under 0 as well
}

// clone is like initPostgres, with a copy of the template's data folder.
func (ts *templates) clone(ctx context.Context, cfg PostgresConfig) (*Postgres, error) {
	from, err := ts.get(ctx, cfg)
	if err != nil {
		return nil, err
	}
	return from.clone(ctx, cfg.Logger)
}

// clone returns a server that is not configured yet, with a copy of the data folder of p, which does not run.
func (p *Postgres) clone(ctx context.Context, log *slog.Logger) (*Postgres, error) {
	dir, err := newFolder(ctx, p.acc, log)
	if err != nil {
		return nil, err
	}
	c := &Postgres{bin: p.bin, acc: p.acc, folder: dir, password: p.password, log: log}
	if err := copyFolder(ctx, p.data(), c.data()); err != nil {
		return nil, errors.Join(fmt.Errorf("copy a PostgreSQL %s: %w", p.bin.version, err), c.Close())
	}
	return c, nil
}

func (ts *templates) get(ctx context.Context, cfg PostgresConfig) (*Postgres, error) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if p := ts.byMajor[cfg.Major]; p != nil {
		return p, nil
	}
	p, err := initPostgres(ctx, cfg)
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
