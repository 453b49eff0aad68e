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
)

// initPostgres returns a server that is not configured yet, with a data folder from initdb.
func initPostgres(ctx context.Context, cfg PostgresConfig) (*Postgres, error) {
	p, err := findPostgres(ctx, cfg)
	if err != nil {
		return nil, err
	}
	if err := p.create(ctx); err != nil {
		return nil, err
	}
	return p, nil
}

// findPostgres returns a server that has only its programs and its account.
func findPostgres(ctx context.Context, cfg PostgresConfig) (*Postgres, error) {
	acc, err := serverAccount()
	if err != nil {
		return nil, err
	}
	bin, err := findBinaries(ctx, cfg.Major, acc, cfg.Logger)
	if err != nil {
		return nil, err
	}
	return &Postgres{bin: bin, acc: acc, log: cfg.Logger}, nil
}

// create gives the server a folder, a password and the result of initdb.
func (p *Postgres) create(ctx context.Context) error {
	dir, err := newFolder(ctx, p.acc, p.log)
	if err != nil {
		return err
	}
	p.folder = dir
	p.password = rand.Text()
	if err := p.initdb(ctx); err != nil {
		return errors.Join(fmt.Errorf("create a PostgreSQL %s: %w", p.bin.version, err), p.Close())
	}
	return nil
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
	return p.runProgram(ctx, nil, "initdb", append(initdbOptions(), "-D", p.data(), "--pwfile", pwfile)...)
}

func initdbOptions() []string {
	return []string{
		"-U", Superuser, "-A", "scram-sha-256", "-E", "UTF8", "--locale=C", "-T", "english", "--no-sync", "--no-instructions",
	}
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
