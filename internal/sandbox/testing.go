package sandbox

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"log/slog"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats-server/v2/server"
)

const (
	majorEnv  = "RELAY_TEST_POSTGRES_MAJOR"
	majorsEnv = "RELAY_TEST_MAJORS"
	hostEnv   = "RELAY_TEST_NATS_HOST"

	testLimit = 30 * time.Second // of one administrative step of a helper
	nameBytes = 40
	tagBytes  = 8 // the part of a name that makes it unique
)

// PG is the shared PostgreSQL of a test, and from then on of its subtests. Other tests may use it at the same time or later,
// so a test that stops it or changes its settings starts its own instead. It ends in [Run]. Without a PostgreSQL the test
// fails, see [Require].
func PG(t testing.TB) *Postgres {
	t.Helper()
	pg, err := shared.postgres.assign(t).get()
	Require(t, err)
	return pg
}

// JetStream is the NATS server that all tests of this program share. See [PG].
func JetStream(t testing.TB) SharedNATS {
	t.Helper()
	n, err := shared.jetStream()
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// NATSServer runs a NATS server of the test's own, with any options.
func NATSServer(t testing.TB, opts *server.Options) *server.Server {
	t.Helper()
	opts.Host, opts.Port, opts.NoSigs, opts.NoLog = "127.0.0.1", server.RANDOM_PORT, true, true
	opts.AuthTimeout = cmp.Or(opts.AuthTimeout, Patience.Seconds())
	opts.TLSTimeout = cmp.Or(opts.TLSTimeout, Patience.Seconds())
	if opts.JetStream {
		opts.StoreDir = t.TempDir()
	}
	srv, err := server.NewServer(opts)
	if err != nil {
		t.Fatal(err)
	}
	srv.Start()
	t.Cleanup(func() {
		srv.Shutdown()
		srv.WaitForShutdown()
	})
	if !srv.ReadyForConnections(Patience) {
		t.Fatalf("the server did not start within %s", Patience)
	}
	return srv
}

// Database makes an empty database on the shared PostgreSQL and returns its URL. It goes with the test, together with its
// connections and replication slots.
func Database(t testing.TB) string {
	t.Helper()
	return DatabaseOn(t, PG(t))
}

// DatabaseOn is [Database] on a server of the test's own.
func DatabaseOn(t testing.TB, pg *Postgres) string {
	t.Helper()
	name := Name(t)
	ctx, cancel := context.WithTimeout(context.Background(), Stretch(testLimit))
	defer cancel()
	if err := pg.CreateDatabase(ctx, name); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), Stretch(testLimit))
		defer cancel()
		if err := pg.DropDatabase(ctx, name); err != nil {
			t.Error(err)
		}
	})
	return pg.URL(name)
}

// Name is a new name for a slot, a stream, a publication or the like: at most 40 of [a-z0-9_], the first a letter. It
// starts with the test's name and is never the same twice.
func Name(t testing.TB) string {
	t.Helper()
	text := strings.TrimPrefix(strings.ToLower(t.Name()), "test")
	text = strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= '0' && r <= '9' {
			return r
		}
		return '_'
	}, text)
	text = strings.Trim(text, "_")
	if text == "" || text[0] < 'a' {
		text = "t" + text
	}
	text = strings.TrimRight(text[:min(len(text), nameBytes-1-tagBytes)], "_")
	return text + "_" + strings.ToLower(rand.Text()[:tagBytes])
}

// Logger logs to t, all levels. What comes after the end of the test is dropped.
func Logger(t testing.TB) *slog.Logger {
	t.Helper()
	w := &testWriter{t: t}
	t.Cleanup(w.close)
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// testWriter writes lines to a test's log while the test runs: afterwards that would panic.
type testWriter struct {
	mu sync.Mutex
	t  testing.TB // nil after the end of the test
}

func (w *testWriter) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.t != nil {
		w.t.Log(string(bytes.TrimSuffix(b, []byte("\n"))))
	}
	return len(b), nil
}

func (w *testWriter) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.t = nil
}

// WaitFor calls cond until it reports true, with pauses that grow from 10 ms to 100 ms. The test fails when limit has passed,
// with what was waited for and cond's last error. A busy machine gets more time, see [Stretch].
func WaitFor(t testing.TB, limit time.Duration, what string, cond func() (done bool, err error)) {
	t.Helper()
	start := time.Now()
	for {
		done, err := cond()
		if done {
			return
		}
		if took := time.Since(start); took > limit && took > Stretch(limit) {
			t.Fatalf("%s: not within %v; last error: %v", what, took, err)
		}
		<-time.After(backoff(time.Since(start)))
	}
}

// Majors lists the PostgreSQL majors that a test should run with, ascending: those that RELAY_TEST_MAJORS names, or else only
// the one of [PG]. A missing one is downloaded. Use them with [StartPostgres].
func Majors(t testing.TB) []int {
	t.Helper()
	list := os.Getenv(majorsEnv)
	if list == "" {
		return []int{PG(t).Major()}
	}
	var majors []int
	for text := range strings.SplitSeq(list, ",") {
		major, err := strconv.Atoi(strings.TrimSpace(text))
		if err != nil {
			t.Fatalf("%s=%s: want a list like 14,17,18", majorsEnv, list)
		}
		majors = append(majors, major)
	}
	slices.Sort(majors)
	return slices.Compact(majors)
}

// Connect opens a connection that ends with the test.
func Connect(t *testing.T, url string) *pgx.Conn {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}
