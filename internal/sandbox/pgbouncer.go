package sandbox

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// ErrNoPgBouncer means that PgBouncer is not installed.
var ErrNoPgBouncer = errors.New("pgbouncer is not in PATH")

// PgBouncer is a pooler in front of a PostgreSQL.
type PgBouncer struct {
	URL string // of the database, through the pooler

	process *Process
	dir     string
}

// StartPgBouncer starts a pooler in transaction mode, which logs in with the role and password of databaseURL. settings are
// further lines of its configuration, such as "pool_mode = session".
func StartPgBouncer(ctx context.Context, databaseURL string, settings ...string) (_ *PgBouncer, err error) {
	program, err := exec.LookPath("pgbouncer")
	if err != nil {
		return nil, ErrNoPgBouncer
	}
	server, err := pgconn.ParseConfig(databaseURL)
	if err != nil {
		return nil, err
	}
	addr, err := FreeAddr(ctx)
	if err != nil {
		return nil, err
	}
	_, port, _ := net.SplitHostPort(addr)
	lines := append([]string{
		"[databases]", fmt.Sprintf("* = host=%s port=%d user=%s password=%s", server.Host, server.Port, server.User, server.Password),
		"[pgbouncer]", "listen_addr = " + loopback, "listen_port = " + port, "unix_socket_dir =", "auth_type = any", "pool_mode = transaction",
	}, settings...)
	if os.Geteuid() == 0 { // it refuses to run as root
		lines = append(lines, "user = nobody")
	}
	pooled := url.URL{Scheme: "postgres", User: url.User(server.User), Host: addr, Path: server.Database, RawQuery: "sslmode=disable"}
	b := &PgBouncer{URL: pooled.String()}
	if b.dir, err = os.MkdirTemp("", "relay-pgbouncer-"); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, b.Close())
		}
	}()
	file := filepath.Join(b.dir, "pgbouncer.ini")
	if err := os.WriteFile(file, []byte(strings.Join(lines, "\n")+"\n"), 0o600); err != nil {
		return nil, err
	}
	if b.process, err = StartProcess(ctx, ProcessConfig{Path: program, Args: []string{file}}); err != nil {
		return nil, err
	}
	return b, Until(ctx, adminLimit, "PgBouncer listens", func() (bool, error) {
		if err := b.Ended(); err != nil {
			return true, err
		}
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		if err != nil {
			return false, nil
		}
		return true, conn.Close()
	})
}

// Ended returns an error with the end of the pooler's log, or nil while the pooler runs.
func (b *PgBouncer) Ended() error {
	if b.process.Running() {
		return nil
	}
	return fmt.Errorf("PgBouncer has ended: %s", b.process.Tail())
}

// Close ends the pooler.
func (b *PgBouncer) Close() (err error) {
	if b.process != nil {
		err = b.process.Close()
	}
	return errors.Join(err, os.RemoveAll(b.dir))
}
