package manual

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
)

// checklist has the choices of a reader of docs/production.md. The zero value is a plain table and a single NATS server.
type checklist struct {
	partitioned bool
	superuser   bool                     // the reader is one; otherwise an administrator, as on a managed service
	cluster     bool                     // three NATS servers, to which the sandbox cannot give the page's permissions
	natsBinary  string                   // the nats-server of the cluster; empty: the embedded one
	features    []string                 // feature flags of the single NATS server
	remote      remoteJetStream          // in place of a single server with JetStream
	oneCluster  bool                     // the consumer's database is on the shop's server, and so shares its restores
	postgres    *sandbox.Postgres        // an empty server; nil: one of the usual version
	edit        func(page string) string // for a reader who departs from the page
	env         []string                 // further variables of every command
}

// production is a set-up that has followed the checklist: two relays, four writers and a consumer are running.
// Commands have relay's own credentials, and the pages' SQL is the administrator's. The superuser of exec and pool only
// stands in for a managed service, causes faults, and observes.
// relay's role also has the timeouts and other settings of a careful administrator.
// Only the URLs differ from the page's: they name loopback, where doctor asks for no TLS.
type production struct {
	*guide
	choices checklist
	page    string // the checklist, with its names filled in, and the reader's choices

	pg    *sandbox.Postgres
	admin *pgxpool.Pool // of the reader
	app   *pgxpool.Pool // of the role that writes the events
	owner *pgxpool.Pool // of the role migrator, which owns the database, and runs its migrations and dumps

	broker  *sandbox.NATS        // nil with a cluster or a remote JetStream
	cluster *sandbox.NATSCluster // nil without one
	natsFor func(user string) string
	js      jetstream.JetStream // of the user admin

	runLine    string // the command of step 5
	logPath    string // of all relays
	stopRelays func()

	shop
}

func followChecklist(t *testing.T, c checklist) *production {
	t.Helper()
	p := prepareByChecklist(t, c)
	p.startRelays()
	p.openChecklist("Prepare the consumers")
	p.openShop()
	return p
}

// prepareByChecklist takes steps 1 to 4, and reads the command of step 5. No relay, writer or consumer runs yet.
func prepareByChecklist(t *testing.T, c checklist) *production {
	t.Helper()
	p := &production{guide: &guide{t: t}, choices: c, logPath: filepath.Join(t.TempDir(), "relays.log")}
	p.page = p.choose(reference.Checklist(t, reference.Names{"STREAM_BYTES": "64MB"}))
	p.env = slices.Concat(p.ownListener(), c.env)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the relays:\n%s", p.log())
		}
	})

	pg := c.postgres
	if pg == nil {
		pg = emptyPostgres(t, sandbox.PG(t).Major())
	}
	p.createShop(pg)
	p.usePostgres(pg)
	p.configurePostgres()
	p.useNATS(c.cluster)

	p.openChecklist("Create the table")
	if c.partitioned {
		p.succeeds(p.quoted("relay outbox create"))
	}
	p.succeeds(p.next("relay setup"))

	p.grantPrivileges(p.createRoles())

	p.openChecklist("Run two relays")
	p.runLine = p.next("relay run")
	return p
}

// choose applies the page's alternative for a single NATS server, and the test's own changes.
func (p *production) choose(page string) string {
	p.t.Helper()
	if !p.choices.cluster {
		const note = `\*\*With a single NATS server,\*\* `
		change := regexp.MustCompile("(?s)" + note + "omit `(.*?)`.*" + note + "add `(.*?)`").FindStringSubmatch(page)
		if change == nil {
			p.t.Fatal("the page has no alternative for a single server")
		}
		page = strings.NewReplacer(change[1], "", "\nrelay run ", "\nrelay run "+change[2]+" ").Replace(page)
	}
	if p.choices.edit != nil {
		page = p.choices.edit(page)
	}
	return page
}

// emptyPostgres starts a server that step 1 has yet to configure. Major 0 is the installed one.
func emptyPostgres(t *testing.T, major int) *sandbox.Postgres {
	t.Helper()
	return harness.PostgresOf(t, major, map[string]string{"wal_level": "replica"})
}

// otherCluster starts an empty server with a system identifier of its own.
func (p *production) otherCluster(major int) *sandbox.Postgres {
	p.t.Helper()
	pg, err := sandbox.StartPostgres(p.t.Context(), sandbox.PostgresConfig{
		Major: major, Fresh: true, Settings: map[string]string{"wal_level": "replica"},
	})
	p.must(err)
	p.t.Cleanup(func() { _ = pg.Close() })
	return pg
}

// usePostgres points the commands, and the relays and writers that start from now on, at a server.
func (p *production) usePostgres(pg *sandbox.Postgres) {
	p.t.Helper()
	p.pg, p.pool = pg, p.openPool(pg.URL("shop"))
	p.admin = p.openPool(p.adminURL(pg, "shop"))
	p.app = p.openPool(shopURL(pg, "app") + "?lock_timeout=" + insertPatience)
	p.owner = p.openPool(shopURL(pg, "migrator"))
	p.setenv("ADMIN_DATABASE_URL", p.adminURL(pg, "shop"))
	p.setenv("DATABASE_URL", shopURL(pg, "relay"))
}

func (p *production) openPool(url string) *pgxpool.Pool {
	p.t.Helper()
	cfg, err := pgxpool.ParseConfig(url)
	p.must(err)
	cfg.MaxConns = 2 * shopWriters
	cfg.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return true } // procedures restart the server
	pool, err := pgxpool.NewWithConfig(p.t.Context(), cfg)
	p.must(err)
	p.t.Cleanup(pool.Close)
	return pool
}

// configurePostgres is step 1. The superuser stands in for a managed service.
func (p *production) configurePostgres() {
	p.t.Helper()
	p.execAt(p.pg.URL("postgres"), p.checklistStep("Configure PostgreSQL").sqlBlock()...)
	p.restartPostgres()
}

func (p *production) restartPostgres() {
	p.t.Helper()
	p.must(p.pg.Stop(p.t.Context(), sandbox.Fast))
	p.must(p.pg.Start(p.t.Context()))
}

// useNATS is step 2: it starts empty servers, and points the commands, and what starts from now on, at them.
func (p *production) useNATS(cluster bool) {
	p.t.Helper()
	remote := p.choices.remote
	loginAt := func(addr string) func(string) string {
		return func(user string) string { return "nats://" + user + ":secret@" + addr }
	}
	p.broker = nil
	switch {
	case cluster:
		p.startNATSCluster()
		url := p.cluster.URL()
		p.natsFor = func(string) string { return url }
	case remote.start != nil:
		p.natsFor = loginAt(remote.start(p.t, sandbox.ChecklistUsers(p.t, p.page)))
	default:
		p.broker = sandbox.NATSWithPermissions(p.t, p.page, p.choices.features...)
		p.natsFor = loginAt(p.broker.Addr())
	}
	p.setenv("ADMIN_NATS_URL", p.natsFor("admin"))
	p.setenv("NATS_URL", p.natsFor("relay"))
	nc, err := nats.Connect(p.natsFor("admin"))
	p.must(err)
	p.t.Cleanup(nc.Close)
	if remote.start == nil {
		p.js, err = jetstream.New(nc)
		p.must(err)
		return
	}
	p.js, err = jetstream.NewWithDomain(nc, remote.domain)
	p.must(err)
	sandbox.WaitFor(p.t, harness.Limit, "the domain answers", func() (bool, error) {
		_, err := p.js.AccountInfo(p.t.Context())
		return err == nil, err
	})
}

func (p *production) startNATSCluster() {
	p.t.Helper()
	cluster, err := sandbox.StartNATSCluster(p.t.Context(), sandbox.NATSConfig{Binary: p.choices.natsBinary})
	p.must(err)
	p.t.Cleanup(func() { _ = cluster.Close() })
	p.t.Cleanup(func() {
		if !p.t.Failed() {
			return
		}
		for _, node := range cluster.Nodes() {
			p.t.Logf("%s:\n%s", node.Name(), node.Process().Tail())
		}
	})
	harness.AwaitCluster(p.t, cluster.URL())
	p.cluster = cluster
}

func (p *production) setenv(name, value string) {
	others := slices.DeleteFunc(slices.Clone(p.env), func(pair string) bool { return strings.HasPrefix(pair, name+"=") })
	p.env = slices.Concat(others, []string{name + "=" + value})
}

// startRelays starts a leader, which status can reach, and a standby. Each must end with 0 at stopRelays, and not before.
func (p *production) startRelays() {
	p.t.Helper()
	log, err := os.OpenFile(p.logPath, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	p.must(err)
	ctx, cancel := context.WithCancel(p.t.Context())
	var relays sync.WaitGroup
	p.stopRelays = sync.OnceFunc(func() {
		cancel()
		relays.Wait()
		p.must(log.Close())
	})
	p.t.Cleanup(p.stopRelays)
	start := func(line string, env []string) {
		relays.Go(func() {
			if code := app.Run(ctx, strings.Fields(line), log, log, env); code != 0 {
				p.t.Errorf("relay run exits with %d", code)
			}
		})
	}
	led := strings.Count(p.log(), "msg=leading")
	start(p.runLine, p.env)
	sandbox.WaitFor(p.t, harness.Limit, "a relay leads", func() (bool, error) { return strings.Count(p.log(), "msg=leading") > led, nil })
	start(p.runLine+" --listen=", p.env)
}

// log returns what all relays have logged so far.
func (p *production) log() string {
	log, _ := os.ReadFile(p.logPath) // there is none before the first relay
	return string(log)
}

func (p *production) stream() jetstream.Stream {
	p.t.Helper()
	stream, err := p.js.Stream(p.t.Context(), "OUTBOX")
	p.must(err)
	return stream
}

// outlastDuplicateWindow makes the stream forget its ids until the judge comes, as it does in a procedure that takes minutes.
// Otherwise JetStream would hide every event that relay sends twice.
func (p *production) outlastDuplicateWindow() {
	p.t.Helper()
	p.setDuplicateWindow(100 * time.Millisecond)
}

func (p *production) setDuplicateWindow(window time.Duration) {
	p.t.Helper()
	if cfg := p.stream().CachedInfo().Config; cfg.Duplicates != window {
		cfg.Duplicates = window
		_, err := p.js.UpdateStream(p.t.Context(), cfg)
		p.must(err)
	}
}
