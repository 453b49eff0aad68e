//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
)

// node is a server. Under Patroni its name is also that of its physical slot on the other node.
type node struct {
	name, addr string
	api        string // the address of Patroni's REST API
	config     string // the path of Patroni's file
	log        *os.File
	host       *host
	password   string
	fenced     atomic.Bool // the application cannot reach it yet
}

func (n *node) url(database string) string {
	return "postgres://postgres:" + n.password + "@" + n.addr + "/" + database + "?sslmode=disable"
}

// query runs a statement in a connection of its own, and scans one row if there are destinations.
func (n *node) query(ctx context.Context, database, sql string, dest ...any) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	conn, err := pgx.Connect(ctx, n.url(database))
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // the statement has ended
	if len(dest) > 0 {
		return conn.QueryRow(ctx, sql).Scan(dest...)
	}
	_, err = conn.Exec(ctx, sql)
	return err
}

// await waits until a query returns true.
func (n *node) await(ctx context.Context, what, sql string) error {
	return await(ctx, n.name+" "+what, func() (yes bool, err error) {
		select {
		case <-n.host.down:
			return true, errors.New("its Patroni has exited")
		default:
			err = n.query(ctx, "postgres", sql, &yes)
			return yes, err
		}
	})
}

func (r *run) findTools(ctx context.Context) error {
	var missing []error
	for _, tool := range [][2]string{
		{"patroni", "pip install 'patroni[etcd3]' 'psycopg[binary]'"},
		{"etcd", "apt install etcd-server, or micromamba install -c conda-forge etcd"},
	} {
		if _, err := exec.LookPath(tool[0]); err != nil {
			missing = append(missing, fmt.Errorf("%s is not in PATH: %s", tool[0], tool[1]))
		}
	}
	if r.setup.failoverSlots {
		r.major = 17
	}
	var err error
	if r.bin, r.version, err = sandbox.FullPostgres(ctx, r.major); err != nil {
		spec := "postgresql"
		if r.major != 0 {
			spec = fmt.Sprintf("postgresql=%d", r.major)
		}
		missing = append(missing, fmt.Errorf("%s: %w: install a full one, for example with "+
			"micromamba create -p DIR -c conda-forge %s, and set RELAY_SANDBOX_POSTGRES=DIR/bin", r.setup, err, spec))
	}
	return errors.Join(missing...)
}

// patroniFile has Patroni's smallest ttl and loop_wait.
const patroniFile = `scope: shop
name: ${name}
restapi: {listen: "${api}", connect_address: "${api}"}
etcd3: {host: "${etcd}"}
watchdog: {mode: "off"}
log: {deduplicate_heartbeat_logs: true}
bootstrap:
  initdb: [{encoding: UTF8}, {locale: C}, no-sync]
  dcs:
    ttl: 20
    loop_wait: 1
    retry_timeout: 9
    maximum_lag_on_failover: 1073741824
    postgresql:
      use_pg_rewind: true
      parameters: {wal_level: logical, track_commit_timestamp: "on", wal_keep_size: 1GB}
postgresql:
  listen: "${addr}"
  connect_address: "${addr}"
  data_dir: "${dir}/${name}"
  bin_dir: "${bin}"
  pgpass: "${dir}/${name}.pgpass"
  basebackup: [{checkpoint: fast}, no-sync]
  callbacks: {${callbacks}}
  parameters: {unix_socket_directories: "", fsync: "off", dynamic_shared_memory_type: mmap, ${parameters}}
  pg_hba: [host all all 127.0.0.1/32 trust, host replication all 127.0.0.1/32 trust]
  authentication:
    superuser: {username: postgres}
    replication: {username: replicator}
`

func (r *run) startCluster(ctx context.Context) (err error) {
	var addrs [6]string
	for i := range addrs {
		if addrs[i], err = sandbox.FreeAddr(ctx); err != nil {
			return err
		}
	}
	etcd := addrs[4]
	client, peer := "http://"+etcd, "http://"+addrs[5]
	err = r.spawn(ctx, "etcd", sandbox.ProcessConfig{Path: "etcd", Args: []string{
		"--data-dir", filepath.Join(r.dir, "etcd"), "--listen-client-urls", client, "--advertise-client-urls", client,
		"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", "default=" + peer,
	}})
	if err != nil {
		return err
	}
	r.primary, r.standby = &node{name: "node_a", addr: addrs[0], api: addrs[2]}, &node{name: "node_b", addr: addrs[1], api: addrs[3]}
	err = errors.Join(r.prepare(r.primary, r.standby, etcd), r.prepare(r.standby, r.primary, etcd))
	if err != nil {
		return err
	}
	if err := r.boot(ctx, r.primary); err != nil {
		return err
	}
	if err := r.primary.await(ctx, "is initialized", "SELECT to_regrole('replicator') IS NOT NULL"); err != nil {
		return err
	}
	if err := r.primary.query(ctx, "postgres", "CREATE DATABASE shop"); err != nil {
		return err
	}
	if err := r.boot(ctx, r.standby); err != nil {
		return err
	}
	// Patroni publishes its configuration before it lets a standby join.
	if err := r.standby.await(ctx, "has joined", "SELECT true"); err != nil {
		return err
	}
	if err := r.configure(ctx, r.setup.before); err != nil || !r.setup.strict {
		return err
	}
	return r.awaitStandby(ctx) // until then Patroni may set '*', which relay setup refuses
}

// prepare writes the files of a node.
func (r *run) prepare(n, other *node, etcd string) (err error) {
	values := map[string]string{"name": n.name, "addr": n.addr, "api": n.api, "etcd": etcd, "dir": r.dir, "bin": r.bin}
	if r.setup.failoverSlots {
		script := filepath.Join(r.dir, "drop-stale-slot")
		if err := writeShared(script, dropStaleSlot); err != nil {
			return err
		}
		values["callbacks"] = fmt.Sprintf("on_start: %q, on_role_change: %[1]q", script)
		values["parameters"] = "synchronized_standby_slots: " + other.name
	}
	if n.log, err = r.createLog(n.name); err != nil {
		return err
	}
	n.config = filepath.Join(r.dir, n.name+".yml")
	return writeShared(n.config, os.Expand(patroniFile, func(name string) string { return values[name] }))
}

// writeShared writes a file that the servers' user can read and run, whatever the umask.
func writeShared(path, text string) error {
	return errors.Join(os.WriteFile(path, []byte(text), 0o600), os.Chmod(path, 0o755))
}

func (r *run) boot(ctx context.Context, n *node) error {
	ip, port, err := net.SplitHostPort(n.addr)
	if err != nil {
		return err
	}
	env := []string{"PATH=" + r.bin + ":" + os.Getenv("PATH"), "HOME=" + r.dir, "PGHOST=" + ip, "PGPORT=" + port, "PGUSER=postgres"}
	h, err := boot(ctx, r.dir, n.log, env, "patroni", n.config)
	if err != nil {
		return err
	}
	n.host = h
	r.closers = append(r.closers, func() error { h.kill(); return nil })
	return nil
}

// configure merges YAML into the cluster's dynamic configuration.
func (r *run) configure(ctx context.Context, yaml string) error {
	if yaml == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "patronictl", "-c", r.primary.config, "edit-config", "--apply", "-", "--force", "--quiet")
	cmd.Stdin = strings.NewReader(yaml)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("patronictl edit-config: %w: %s", err, out)
	}
	return nil
}

// awaitStandby waits until the standby could take over.
func (r *run) awaitStandby(ctx context.Context) error {
	var lsn string
	if err := r.primary.query(ctx, "postgres", "SELECT pg_current_wal_flush_lsn()::text", &lsn); err != nil {
		return err
	}
	if r.setup.copies {
		sql := "SELECT NOT temporary AND confirmed_flush_lsn >= '" + lsn + "' FROM pg_replication_slots WHERE slot_name = 'outbox_relay'"
		if err := r.standby.await(ctx, "has a current copy of the slot", sql); err != nil {
			return err
		}
	}
	return r.primary.await(ctx, "has a standby that has caught up", fmt.Sprintf(`SELECT replay_lsn >= '%s' AND (sync_state = 'sync') = %t
		FROM pg_stat_replication WHERE application_name = '%s' AND state = 'streaming'
		AND current_setting('synchronous_standby_names') <> '*'`, lsn, r.setup.strict, r.standby.name))
}
