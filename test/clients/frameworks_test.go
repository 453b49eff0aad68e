package clients

import (
	"net"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
)

const (
	integrations   = root + "examples/integrations/"
	frameworksPage = "python-typescript-frameworks.md"
)

// The tests of the migration tools paste their own blocks.
func TestPagesShowTheExamples(t *testing.T) {
	t.Parallel()
	var source strings.Builder
	for _, pattern := range []string{"*.py", "*.mts"} {
		files, err := filepath.Glob(integrations + pattern)
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			source.WriteString(read(t, file))
		}
	}
	frameworks, _, _ := strings.Cut(reference.ManualPage(t, frameworksPage), "## Migration tools")
	pages := frameworks + reference.ManualPage(t, "producing.md") + reference.ManualPage(t, "development.md")
	var shown []string
	for _, block := range reference.Blocks(pages) {
		isProgram := block.Language == "python" || block.Language == "ts"
		if isProgram {
			shown = slices.AppendSeq(shown, strings.Lines(block.Text))
		}
	}
	for _, cell := range regexp.MustCompile("\\| `(.*poolOn.*)` \\|").FindAllStringSubmatch(frameworks, -1) {
		shown = append(shown, cell[1])
	}
	for _, line := range shown {
		if !strings.Contains(source.String(), strings.TrimSpace(line)) {
			t.Errorf("no example has this line of the manual: %s", line)
		}
	}
}

func TestSQLAlchemyAndFastAPI(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const handler = integrations + "shipping_sqlalchemy.py"
	onSite(t, "ships once", python(t, handler), func(s *site) {
		shipsOnce(s)
		refusesAnInvalidOrder(s, "ValidationError")
	})
	application := python(t, integrations+"shipping_fastapi.py", handler, integrations+"ordering_sqlalchemy.py",
		integrations+"shipping_fastapi_test.py")
	onSite(t, "probes", application, probes)
	onSite(t, "test client", application, testClientFailsOnlyWithAConsumer)
	onSite(t, "unit test", python(t, integrations+"shipping_sqlalchemy_test.py", handler), func(s *site) {
		passesItsUnitTest(s, "-m", "pytest", s.service.script)
	})
}

// Without NATS_URL the consumer fails at once. That must fail a test that starts it, and leave pytest alive to say so.
func testClientFailsOnlyWithAConsumer(s *site) {
	dir := filepath.Dir(s.service.script)
	save(s.T, filepath.Join(dir, "plain_test.py"), `from fastapi.testclient import TestClient
from shipping_fastapi import app

def test_with_the_consumer():
    with TestClient(app):
        pass
`)
	output := harness.Execute(s.T, dir, "env", "-u", "NATS_URL", "DATABASE_URL="+s.Database,
		"sh", "-c", `"$0" -m pytest; echo "exit code $?"`, s.service.interpreter)
	harness.Says(s.T, "pytest", output,
		"KeyError: 'NATS_URL'", "FAILED plain_test.py", "1 failed, 1 passed", "exit code 1\n")
}

func TestDjango(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newSite(t, python(t, integrations+"shipping_django.py"))
	s.Exec(`CREATE TABLE handled_events (id text PRIMARY KEY)`)
	shipsOnce(s, "PGAPPNAME=django")
	s.Exec(`SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'django'`)
	s.publishMsg(order(fixture.EventID(4)))
	s.awaitIdle()
	s.expectRows(`SELECT order_id::text FROM shipments ORDER BY n`, fixture.EventIDs(1, 4)...)
}

func TestPrisma(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	service := prismaExample(t)
	playPrismaExample(t, bundleByThePage(t, service, "npx esbuild"))
	onSite(t, "unit test", service, func(s *site) { passesItsUnitTest(s, "--test", "shipping_prisma.test.mjs") })
}

func prismaExample(t *testing.T) program {
	t.Helper()
	return typescript(t, integrations+"shipping_probes.mts", integrations+"shipping_prisma.mts",
		integrations+"shipping_prisma.test.mts", integrations+"schema.prisma")
}

// bundleByThePage pastes a command of the page, and takes its bundle to an empty folder.
func bundleByThePage(t *testing.T, service program, words string) program {
	t.Helper()
	dir := filepath.Dir(service.script)
	command := reference.BlockWith(t, reference.ManualPage(t, frameworksPage), words)
	harness.Execute(t, dir, "sh", "-ec", `PATH=$0:$PATH; npx() { "$MODULES"/.bin/"$@"; }; MODULES=$1; `+command,
		filepath.Dir(service.interpreter), sandbox.NodeModules(t))
	service.script = filepath.Join(sandbox.CopyFiles(t, filepath.Join(dir, "service.mjs")), "service.mjs")
	return service
}

func playPrismaExample(t *testing.T, service program) {
	onSite(t, "ships once", service, func(s *site) {
		shipsOnce(s, "HOST=127.0.0.1", "PORT=0")
		refusesAnInvalidOrder(s, "expected object")
	})
	onSite(t, "probes", service, probes)
}

func TestOtherORMs(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, orm := range []string{"drizzle", "kysely", "knex", "typeorm"} {
		onSite(t, orm, typescript(t, integrations+"shipping_"+orm+".mts"), func(s *site) { shipsOnce(s) })
	}
}

func refusesAnInvalidOrder(s *site, cause string) {
	s.expectOutcomes(outcomes{"invalid": "(?s)the event is no order.*" + cause})
	s.expectRows(`SELECT attempts::text FROM inbox_dead`, "1")
}

// passesItsUnitTest runs the service's interpreter with arguments. The test must write one row, and leave none.
func passesItsUnitTest(s *site, args ...string) {
	s.Exec(createShipments)
	command := append([]string{"DATABASE_URL=" + s.Database, s.service.interpreter}, args...)
	harness.Execute(s.T, filepath.Dir(s.service.script), "env", command...)
	s.expectRows(`SELECT nextval('shipments_n_seq') || ' ' || count(*) FROM shipments`, "2 0")
}

// A replica is ready only once it has logged in, stays so through an outage, and ends with serve.
func probes(s *site) {
	role := sandbox.Name(s.T)
	s.Exec(createShipments + `; CREATE ROLE ` + fixture.Ident(role) + ` SUPERUSER LOGIN PASSWORD 'another'`)
	_, server, _ := strings.Cut(s.Database, "@")
	start := func() (*sandbox.Process, string) {
		addr, err := sandbox.FreeAddr(s.T.Context())
		s.Must(err)
		host, port, err := net.SplitHostPort(addr)
		s.Must(err)
		return s.replica("HOST="+host, "PORT="+port, "DATABASE_URL=postgres://"+role+":secret@"+server), addr
	}
	replica, addr := start()
	s.awaitLog(replica, "password authentication failed")
	s.awaitStatus(addr+"/livez", http.StatusOK)
	s.awaitStatus(addr+"/readyz", http.StatusServiceUnavailable)

	s.Exec(`ALTER ROLE ` + fixture.Ident(role) + ` PASSWORD 'secret'`)
	s.awaitStatus(addr+"/readyz", http.StatusOK)
	s.publishMsg(order(fixture.EventID(1)))
	s.Await(`EXISTS (SELECT FROM shipments)`)

	s.Exec(`ALTER ROLE ` + fixture.Ident(role) + ` NOLOGIN`)
	s.Exec(`SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = $1`, role)
	s.awaitLog(replica, "not permitted to log in")
	s.awaitStatus(addr+"/livez", http.StatusOK)
	s.awaitStatus(addr+"/readyz", http.StatusOK)
	s.Must(replica.Signal(syscall.SIGTERM))
	s.exitCode(replica) // uvicorn ends by raising the signal again

	s.Exec(`ALTER ROLE ` + fixture.Ident(role) + ` LOGIN`)
	_, err := s.JS.UpdateConsumer(s.T.Context(), "OUTBOX", jetstream.ConsumerConfig{Durable: "shipping", MaxDeliver: 3})
	s.Must(err)
	replica, _ = start()
	if s.exitCode(replica) == 0 {
		s.T.Error("serve has failed, but the process exits with 0")
	}
	s.awaitLog(replica, "max_deliver")
}

func (s *site) awaitStatus(url string, want int) {
	s.T.Helper()
	request, err := http.NewRequestWithContext(s.T.Context(), http.MethodGet, "http://"+url, nil)
	s.Must(err)
	request.Close = true
	sandbox.WaitFor(s.T, harness.Limit, url+" answers "+http.StatusText(want), func() (bool, error) {
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return false, err
		}
		defer response.Body.Close()
		return response.StatusCode == want, nil
	})
}
