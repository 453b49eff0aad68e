package inbox

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/internal/sandbox"
)

// behindPgBouncer starts PgBouncer in transaction mode, without prepared statements, and returns the database's URL there.
func (m *consumerWorld) behindPgBouncer() string {
	t := m.t
	t.Helper()
	program, err := exec.LookPath("pgbouncer")
	if err != nil {
		t.Skip("pgbouncer is not in PATH")
	}
	addr, err := sandbox.FreeAddr(t.Context())
	m.must(err)
	_, port, _ := net.SplitHostPort(addr)
	config := m.pool.Config().ConnConfig
	settings := fmt.Sprintf("[databases]\n* = host=%s port=%d user=%s password=%s\n"+
		"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = %s\nunix_socket_dir =\nauth_type = any\npool_mode = transaction\n",
		config.Host, config.Port, config.User, config.Password, port)
	if version, _ := exec.CommandContext(t.Context(), program, "--version").Output(); string(version) >= "PgBouncer 1.21" {
		settings += "max_prepared_statements = 0\n"
	}
	if os.Geteuid() == 0 { // it refuses to run as root
		settings += "user = nobody\n"
	}
	file := filepath.Join(t.TempDir(), "pgbouncer.ini")
	m.must(os.WriteFile(file, []byte(settings), 0o600))
	p, err := sandbox.StartProcess(t.Context(), sandbox.ProcessConfig{Path: program, Args: []string{file}})
	m.must(err)
	t.Cleanup(func() { _ = p.Close() })
	sandbox.WaitFor(t, limit, "PgBouncer listens", func() (bool, error) {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", addr)
		if err != nil {
			return false, fmt.Errorf("%w\n%s", err, p.Tail())
		}
		return true, conn.Close()
	})
	return (&url.URL{Scheme: "postgres", User: url.User(config.User), Host: addr, Path: config.Database, RawQuery: "sslmode=disable"}).String()
}

// Each mode of pgx that needs no session can do all that Run does: claims, batches, held events, dead letters and retries.
func TestRunBehindPgBouncer(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	for _, mode := range []string{"cache_describe", "exec", "simple_protocol"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			m := openConsumerWorld(t)
			m.url, m.direct = m.behindPgBouncer()+"&default_query_exec_mode="+mode, true
			m.publishMany(40, 4)
			first := m.start(Config{Stream: m.stream, Hold: true, Batch: 5, Attempts: 2, Timeout: limit, Handle: failing(set(), "e4")})
			m.settled()
			m.untilRows(DeadTable, 1)
			m.must(first.stop())
			m.must(AskRetry(t.Context(), m.pool, m.name, "e4"))
			m.start(Config{Hold: true})
			m.untilRows(HeldTable, 0)
			m.expect(40, 4)
		})
	}
}

func TestRunRefusesPreparedStatementsBehindPgBouncer(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	pool, err := pgxpool.New(t.Context(), m.behindPgBouncer())
	m.must(err)
	defer pool.Close()
	consumer, err := m.stream.Consumer(t.Context(), m.name)
	m.must(err)
	for range 2 { // a restart finds what the first start has left in the server's session
		if err := Run(t.Context(), Config{Consumer: consumer, DB: pool, Name: m.name, Handle: effect}); !errors.Is(err, ErrPooler) {
			t.Fatal(err)
		}
	}
}
