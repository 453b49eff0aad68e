package manual

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// guide is a reader of the page, with servers of their own.
type guide struct {
	t          *testing.T
	read, rest string // of the page
	pool       *pgxpool.Pool
	natsURL    string
	env        []string
}

// ownListener returns the variables that keep relay off the default port.
func (g *guide) ownListener() []string {
	address := harness.Proxy(g.t, "")
	g.must(address.Refuse(g.t.Context(), true)) // the port stays this test's
	return []string{"RELAY_LISTEN=" + address.Addr(), "RELAY_RELAY=http://" + address.Addr()}
}

func (g *guide) must(err error) {
	g.t.Helper()
	if err != nil {
		g.t.Fatal(err)
	}
}

func (g *guide) await(condition string) {
	sandbox.WaitFor(g.t, harness.Limit, condition, func() (holds bool, err error) {
		err = g.pool.QueryRow(g.t.Context(), "SELECT "+condition).Scan(&holds)
		return holds, err
	})
}

// next reads on to the next line that begins so, and returns that line.
func (g *guide) next(prefix string) string {
	g.t.Helper()
	before, after, found := strings.Cut(g.rest, "\n"+prefix)
	if !found {
		g.t.Fatalf("the guide has no further line that begins with %q", prefix)
	}
	line, after, _ := strings.Cut(after, "\n")
	g.read, g.rest = g.read+before+"\n"+prefix+line, "\n"+after
	return strings.TrimPrefix(prefix, "$ ") + line
}

// run runs a command of relay or psql, as a shell splits it.
func (g *guide) run(line string) (code int, output string) {
	g.t.Helper()
	shell := exec.CommandContext(g.t.Context(), "sh", "-c", `printf '%s\n' `+line)
	shell.Env = g.env
	split, err := shell.Output()
	g.must(err)
	words := strings.Split(strings.TrimSpace(string(split)), "\n")
	if words[0] == "psql" {
		tag, err := g.pool.Exec(g.t.Context(), words[len(words)-1])
		g.must(err)
		return 0, tag.String() + "\n"
	}
	var terminal bytes.Buffer
	code = app.Run(g.t.Context(), words, &terminal, &terminal, g.env)
	g.t.Logf("$ %s\n%s", line, &terminal)
	return code, terminal.String()
}

func (g *guide) startRelay(line string) (stop func()) {
	ctx, cancel := context.WithCancel(g.t.Context())
	var relay sync.WaitGroup
	relay.Go(func() {
		if code := app.Run(ctx, strings.Fields(line), g.t.Output(), g.t.Output(), g.env); code != 0 {
			g.t.Errorf("relay run exits with %d", code)
		}
	})
	stop = func() { cancel(); relay.Wait() }
	g.t.Cleanup(stop)
	g.await("EXISTS (SELECT FROM pg_replication_slots WHERE active)")
	return stop
}

// recipe returns the statement of a page of the manual that begins with these words.
func recipe(s *fixture.Scene, page, beginning string) string {
	s.T.Helper()
	text, err := os.ReadFile("../../docs/" + page)
	s.Must(err)
	statement := regexp.MustCompile(regexp.QuoteMeta(beginning) + `[^;]*;`).Find(text)
	if statement == nil {
		s.T.Fatalf("%s has no statement that begins with %q", page, beginning)
	}
	return string(statement)
}
