package sandbox

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
)

// PostgresConfig configures a temporary PostgreSQL.
type PostgresConfig struct {
	Major    int               // 14 to 19; 0: any installed version, or else a download of the newest
	Settings map[string]string // server settings, which override the defaults of this package
	TLS      bool              // accept encrypted connections as well, see [Postgres.URLWithTLS]
	Fresh    bool              // run initdb even under [Run], for a system identifier of its own
	Logger   *slog.Logger      // nil: discard
}

// StopMode is a shutdown mode of PostgreSQL.
type StopMode syscall.Signal

// The shutdown modes of PostgreSQL.
const (
	Smart     = StopMode(syscall.SIGTERM) // waits until all clients have disconnected
	Fast      = StopMode(syscall.SIGINT)  // disconnects the clients; waits until the walsenders have sent everything
	Immediate = StopMode(syscall.SIGQUIT) // ends without a checkpoint, like a crash
)

// Superuser is the name of the superuser of every temporary PostgreSQL.
const Superuser = "postgres"

const (
	dataFolder   = "data"
	socketFolder = "s"
	logFile      = "postgres.log"
	passwordFile = "password"

	startLimit = 60 * time.Second // includes the recovery after an immediate stop
	stopLimit  = 10 * time.Second // for Close
	startTries = 5                // each with another port
)

// Postgres is a temporary PostgreSQL. It is safe for concurrent use.
type Postgres struct {
	bin      binaries
	acc      account
	folder   *folder
	port     int
	password string
	log      *slog.Logger
	idle     chan *pgx.Conn // see [Postgres.reusedAdmin]; nil except on a shared server

	mu     sync.Mutex
	proc   *Process // the last one started; nil before the first
	closed bool
}

// StartPostgres creates and starts a PostgreSQL with logical decoding, without fsync, and with scram-sha-256
// passwords on all connections. ctx bounds only the start. The error is [ErrNoPostgres] if no PostgreSQL is
// installed or can be downloaded.
//
// Under [Run], servers of one version are copies of one cluster: they share the password and the system identifier.
func StartPostgres(ctx context.Context, cfg PostgresConfig) (*Postgres, error) {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if shared.templates != nil && !cfg.Fresh {
		return shared.templates.start(ctx, cfg)
	}
	p, err := initPostgres(ctx, cfg)
	if err != nil {
		return nil, err
	}
	return p.launch(ctx, cfg)
}

// launch configures and starts a new server, or closes it.
func (p *Postgres) launch(ctx context.Context, cfg PostgresConfig) (*Postgres, error) {
	if err := p.configure(cfg); err != nil {
		return nil, errors.Join(fmt.Errorf("configure a PostgreSQL %s: %w", p.bin.version, err), p.Close())
	}
	if err := p.startAnywhere(ctx); err != nil {
		return nil, errors.Join(err, p.Close())
	}
	return p, nil
}

// configure writes the settings.
func (p *Postgres) configure(cfg PostgresConfig) error {
	if err := p.acc.mkdir(p.SocketDir()); err != nil {
		return err
	}
	merged := map[string]string{
		"wal_level":                "logical",
		"max_wal_senders":          "50",
		"max_replication_slots":    "50",
		"max_connections":          "200",
		"fsync":                    "off",
		"log_connections":          "on",
		"log_replication_commands": "on",
		"log_line_prefix":          "%m [%p] %q%u@%d %a ",
		"listen_addresses":         loopback,
		"unix_socket_directories":  p.SocketDir(),
		// Shared memory is in files of the data folder, because POSIX segments would outlive a killed server.
		"dynamic_shared_memory_type": "mmap",
	}
	if onlyTests() { // a test's server is small and short-lived: touching fresh pages is much of its cost
		maps.Copy(merged, map[string]string{"shared_buffers": "16MB", "wal_init_zero": "off", "full_page_writes": "off"})
	}
	if cfg.TLS {
		encryption, err := p.encrypt()
		if err != nil {
			return err
		}
		maps.Copy(merged, encryption)
	}
	maps.Copy(merged, cfg.Settings)
	var text strings.Builder
	for _, name := range slices.Sorted(maps.Keys(merged)) {
		fmt.Fprintf(&text, "%s = %s\n", name, literal(merged[name]))
	}
	conf, err := os.OpenFile(filepath.Join(p.data(), "postgresql.conf"), os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = conf.WriteString(text.String())
	return errors.Join(err, conf.Close())
}

// serverEnv is the whole environment of the server's programs. It has none of the user's PG* and LC_* variables. initdb
// takes the server's time zone from TZ, so TZ reproduces a machine in that zone.
func serverEnv() []string {
	env := []string{"LC_ALL=C", "PATH=" + os.Getenv("PATH")}
	if onlyTests() { // most backends run one query, and with small pages a third of its time is page faults
		env = append(env, "GLIBC_TUNABLES=glibc.malloc.hugetlb=1:glibc.malloc.top_pad=16777216")
	}
	if zone := os.Getenv("TZ"); zone != "" {
		env = append(env, "TZ="+zone)
	}
	return env
}

// literal quotes a value for SQL and for the configuration file.
func literal(value string) string { return "'" + strings.ReplaceAll(value, "'", "''") + "'" }

// startAnywhere starts the server on a free port.
func (p *Postgres) startAnywhere(ctx context.Context) error {
	for try := 1; ; try++ {
		port, err := freePort(ctx)
		if err != nil {
			return err
		}
		p.port = port
		err = p.Start(ctx)
		if err == nil || try == startTries || !portTaken(ctx, port) {
			return err
		}
		p.log.DebugContext(ctx, "port was taken", "port", port, "err", err)
	}
}

func (p *Postgres) data() string { return p.folder.join(dataFolder) }

// URL returns the superuser's connection string for a database, without TLS.
func (p *Postgres) URL(database string) string {
	return p.url(database, url.Values{"sslmode": {"disable"}})
}

func (p *Postgres) url(database string, query url.Values) string {
	u := url.URL{
		Scheme: "postgres", User: url.UserPassword(Superuser, p.password), Host: p.Addr(),
		Path: "/" + database, RawQuery: query.Encode(),
	}
	return u.String()
}

// Addr returns host:port, for a proxy.
func (p *Postgres) Addr() string { return net.JoinHostPort(p.Host(), strconv.Itoa(p.port)) }

// Host returns the address that the server listens on.
func (p *Postgres) Host() string { return loopback }

// Port returns the server's TCP port. Stop and Start do not change it.
func (p *Postgres) Port() int { return p.port }

// Password returns the password of [Superuser].
func (p *Postgres) Password() string { return p.password }

// SocketDir returns the folder of the Unix socket. Connections through the socket need the password, too.
func (p *Postgres) SocketDir() string { return p.folder.join(socketFolder) }

// Major returns the major version.
func (p *Postgres) Major() int { return p.bin.major }

// Version returns the whole version, for example 15.18.
func (p *Postgres) Version() string { return p.bin.version }

// LogPath returns the path of the server's log file.
func (p *Postgres) LogPath() string { return p.folder.join(logFile) }

// Log returns the content of the server's log file.
func (p *Postgres) Log() (string, error) {
	text, err := os.ReadFile(p.LogPath())
	return string(text), err
}

// PID returns the id of the process that was started last, 0 before the first start.
func (p *Postgres) PID() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.proc == nil {
		return 0
	}
	return p.proc.PID()
}
