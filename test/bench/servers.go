package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// servers are a PostgreSQL and a NATS server, either temporary or the user's own. Worlds are made on them.
type servers struct {
	pg      *sandbox.Postgres    // nil: the user's
	nats    *sandbox.NATSProcess // nil: the user's, or a cluster
	cluster *sandbox.NATSCluster
	pgURL   string // of a database from which others can be created
	natsURL string
	natsCA  string // the file with which clients verify NATS; "": no TLS
	admin   *pgx.Conn
	js      jetstream.JetStream
}

// startServers starts those that the user has not named. tuning adds to the settings of PostgreSQL.
func startServers(ctx context.Context, cfg config, tuning map[string]string) (_ *servers, err error) {
	s := &servers{pgURL: cfg.pg, natsURL: cfg.nats}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.close(context.WithoutCancel(ctx)))
		}
	}()
	if s.pgURL == "" {
		settings := map[string]string{
			"fsync": "on", "log_connections": "off", "log_replication_commands": "off", "log_line_prefix": "%m [%p] ",
			"max_connections": "100", "max_wal_senders": "10", // all of these undo the sandbox's settings
			"max_replication_slots": "500", // each turn of each set-up has one
		}
		maps.Copy(settings, tuning)
		if s.pg, err = sandbox.StartPostgres(ctx, sandbox.PostgresConfig{TLS: true, Settings: settings}); err != nil {
			return nil, err
		}
		s.pgURL = s.pg.URL("postgres")
	}
	if s.natsURL == "" {
		if s.nats, err = sandbox.StartNATSProcess(ctx, sandbox.NATSConfig{}); err != nil {
			return nil, err
		}
		s.natsURL = s.nats.URL()
	}
	return s, s.connect(ctx)
}

// withCluster returns the same PostgreSQL together with a cluster of three NATS servers.
func (s *servers) withCluster(ctx context.Context) (*servers, error) {
	return startCluster(ctx, s.pgURL, "")
}

// withEncryptedCluster is withCluster with TLS on every connection, except that the user's URL of PostgreSQL stays as it is.
// It keeps the cluster's key in the folder dir.
func (s *servers) withEncryptedCluster(ctx context.Context, dir string) (*servers, error) {
	keyPair := filepath.Join(dir, "nats.pem")
	if err := sandbox.WriteKeyPair(keyPair); err != nil {
		return nil, err
	}
	if s.pg == nil {
		return startCluster(ctx, s.pgURL, keyPair)
	}
	return startCluster(ctx, s.pg.URLWithTLS("postgres"), keyPair)
}

func startCluster(ctx context.Context, pgURL, keyPair string) (_ *servers, err error) {
	c := &servers{pgURL: pgURL, natsCA: keyPair}
	if c.cluster, err = sandbox.StartNATSCluster(ctx, sandbox.NATSConfig{TLSFile: keyPair}); err != nil {
		return nil, err
	}
	c.natsURL = c.cluster.URL()
	if err := c.connect(ctx); err != nil {
		return nil, errors.Join(err, c.close(context.WithoutCancel(ctx)))
	}
	return c, nil
}

func (s *servers) connect(ctx context.Context) (err error) {
	if s.admin, err = pgx.Connect(ctx, s.pgURL); err != nil {
		return err
	}
	nc, err := s.dialNATS(s.natsURL)
	if err != nil {
		return fmt.Errorf("connect to NATS: %w", err)
	}
	s.js, err = jetstream.New(nc, jetstream.WithDefaultTimeout(patience))
	return err
}

func (s *servers) dialNATS(address string) (*nats.Conn, error) {
	options := []nats.Option{nats.MaxReconnects(-1), nats.Timeout(patience)}
	if s.natsCA != "" {
		options = append(options, nats.RootCAs(s.natsCA))
	}
	return nats.Connect(address, options...)
}

// natsFlags returns the flags with which a relay command reaches NATS at an address.
func (s *servers) natsFlags(address string) []string {
	if s.natsCA == "" {
		return []string{"--nats-url", address}
	}
	return []string{"--nats-url", address, "--nats-tls-ca", s.natsCA}
}

func (s *servers) close(ctx context.Context) error {
	var errs []error
	if s.js != nil {
		s.js.Conn().Close()
	}
	if s.admin != nil {
		errs = append(errs, s.admin.Close(ctx))
	}
	if s.nats != nil {
		errs = append(errs, s.nats.Close())
	}
	if s.cluster != nil {
		errs = append(errs, s.cluster.Close())
	}
	if s.pg != nil {
		errs = append(errs, s.pg.Close())
	}
	return errors.Join(errs...)
}

// brokerSpent is unknown for a cluster and for the user's own server.
func (s *servers) brokerSpent() spent {
	if s.nats == nil {
		return unmeasured()
	}
	return spentBy(s.nats.PID())
}

// walsenderSpent is unknown for the user's own server.
func (s *servers) walsenderSpent(ctx context.Context, slot string) (spent, error) {
	if s.pg == nil {
		return unmeasured(), nil
	}
	var pid int
	err := retry(ctx, "a walsender holds the slot", func() error {
		return s.admin.QueryRow(ctx, `SELECT active_pid FROM pg_replication_slots WHERE slot_name = $1 AND active`, slot).Scan(&pid)
	})
	return spentBy(pid), err
}

// databaseURL returns the URL of another database on the same server.
func (s *servers) databaseURL(name string) (string, error) {
	u, err := url.Parse(s.pgURL)
	if err != nil || u.Scheme == "" {
		return "", errors.New("--pg: not a URL; it should look like postgres://user:password@host:5432/postgres")
	}
	u.Path = "/" + name
	return u.String(), nil
}

// newName returns a new name for a database, a slot, a publication and a stream.
func newName() string { return "relay_bench_" + strings.ToLower(rand.Text()[:8]) }
