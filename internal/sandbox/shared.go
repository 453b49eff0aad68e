package sandbox

import (
	"context"
	"errors"
	"flag"
	"io"
	"os"
	"runtime"
	"strconv"
	"sync"
	"testing"

	"go.uber.org/goleak"
)

// shared holds the servers of this test program. It is the one package variable: tests of one program have nothing else in
// common that could carry them.
var shared sharedServers

// sharedServers start when they are first asked for, and end once. It is safe for concurrent use.
type sharedServers struct {
	templates *templates // nil outside [Run], which closes them
	postgres  pool

	natsOnce sync.Once
	nats     interface {
		SharedNATS
		io.Closer
	}
	natsErr error
}

// SharedNATS is the address of a server that may run in another process.
type SharedNATS interface {
	URL() string
	Addr() string
}

func (s *sharedServers) jetStream() (SharedNATS, error) {
	s.natsOnce.Do(func() {
		if os.Getenv(hostEnv) != "" {
			s.nats, s.natsErr = StartNATSProcess(context.Background(), NATSConfig{})
		} else {
			s.nats, s.natsErr = StartNATS(context.Background(), NATSConfig{})
		}
	})
	return s.nats, s.natsErr
}

// close ends the servers that were started.
func (s *sharedServers) close() error {
	s.natsOnce.Do(func() { s.natsErr = errors.New("the shared servers are closed") })
	err := s.postgres.close()
	if s.natsErr == nil {
		err = errors.Join(err, s.nats.Close())
	}
	return errors.Join(err, s.templates.close())
}

// parallelTests stops growing with the processors, because go test also runs one package for each of them. The quick
// run is bound by the processors, so more tests at a time would only raise the load. Many of the other tests wait.
func parallelTests() int {
	perProcessor := 5
	if thisRun() == quickRun && os.Getenv(racedEnv) != "now" {
		perProcessor = 2
	}
	return perProcessor * min(runtime.GOMAXPROCS(0), 3)
}

// MoreParallel runs several parallel tests at a time for each processor. It is for packages whose tests wait for
// servers, and do not mind what others do on the shared ones. Call it before [Run]. The flag -parallel overrides it.
func MoreParallel() {
	if err := flag.Set("test.parallel", strconv.Itoa(parallelTests())); err != nil {
		panic(err)
	}
}

// MoreServers makes [PG] spread the tests over as many servers as [MoreParallel] runs tests. It pays in a package with many
// tests that run relays. Call it before [Run].
func MoreServers() {
	if runtime.GOOS == "linux" { // each server takes a System V segment, and macOS has only 32
		shared.postgres.size = parallelTests()
	}
}

// Run is the body of a TestMain: os.Exit(sandbox.Run(m)). It calls [Main], runs the tests, closes the shared servers and
// looks for leaked goroutines. The result is the exit code.
func Run(m *testing.M, options ...goleak.Option) int {
	Main()
	thisRun() // refuses a wrong name before any server starts
	shared.templates = &templates{byMajor: map[int]*Postgres{}}
	code := runWithBallast(m)
	err := shared.close()
	if code == 0 {
		err = errors.Join(err, goleak.Find(options...))
	}
	if err != nil {
		_, _ = io.WriteString(os.Stderr, "after the tests: "+err.Error()+"\n")
		return max(code, 1)
	}
	return code
}

// runWithBallast runs the tests beside an allocation that nothing touches. A test program's live heap is so small that
// the garbage collector would run all the time. A higher GOGC would also multiply the heap of a test with large data.
func runWithBallast(m *testing.M) int {
	const ballastBytes = 24 << 20
	flag.Parse()
	if onlyTests() {
		ballast := make([]byte, ballastBytes)
		defer runtime.KeepAlive(ballast)
	}
	return m.Run()
}

// onlyTests reports whether this program runs tests and no benchmarks, whose figures need a server's usual settings.
func onlyTests() bool {
	bench := flag.Lookup("test.bench")
	return bench != nil && bench.Value.String() == ""
}

// Require ends a test whose PostgreSQL did not start. A run that passes must have tested something, so the lack of a PostgreSQL
// is a failure too, except under -short.
func Require(t testing.TB, err error) {
	t.Helper()
	switch {
	case err == nil:
	case !errors.Is(err, ErrNoPostgres):
		t.Fatal(err)
	case testing.Short():
		t.Skip(err)
	default:
		t.Fatalf("%v\nInstall PostgreSQL %d to %d (apt install postgresql, brew install postgresql@17), or set %s to the folder of its initdb.\n"+
			"go test -short skips the tests that need it.", err, oldestMajor, newestMajor, postgresEnv)
	}
}
