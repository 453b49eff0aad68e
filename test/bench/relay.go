package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/relay/relay/internal/sandbox"
)

// relayLog collects a relay's log. It is safe for concurrent use.
type relayLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (r *relayLog) Write(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.text.Write(b)
}

func (r *relayLog) find(pattern string) [][]string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return regexp.MustCompile(pattern).FindAllStringSubmatch(r.text.String(), -1)
}

// warnings leaves out those about PostgreSQL's set-up, which a relay logs before it leads.
func (r *relayLog) warnings() (n figure) {
	leads := false
	for _, found := range r.find(`msg=(leading)|level=(?:WARN|ERROR)`) {
		if found[1] != "" {
			leads = true
		} else if leads {
			n++
		}
	}
	return n
}

// showWarnings prints the lines behind a count of warnings.
func (r *relayLog) showWarnings() {
	for _, line := range r.find(`.*level=(?:WARN|ERROR).*`) {
		fmt.Fprintln(os.Stderr, line[0])
	}
}

// process describes a relay command on the lane.
func (l *lane) process(command ...string) sandbox.ProcessConfig {
	database := cmp.Or(l.login, l.database)
	if l.tls {
		database = l.pg.URLWithTLS(l.dbName)
	}
	return sandbox.ProcessConfig{
		Path: cmp.Or(l.program, l.cfg.relay), Env: []string{childEnv + "=" + childRelay},
		Args: slices.Concat(command, l.natsFlags(l.via), []string{
			"--database-url", database, "--slot", l.name, "--publication", l.name,
			"--stream", l.name, "--subject", l.name + ".{topic}",
		}),
	}
}

func (l *lane) startRelay(ctx context.Context, flags ...string) (err error) {
	if l.debezium {
		return l.startDebezium(ctx)
	}
	p := l.process(slices.Concat([]string{"run", "--listen=127.0.0.1:0", "--log-format=text"}, l.flags, flags)...)
	if l.cfg.profile != "" && l.program == "" {
		p.Env = append(p.Env, profileEnv+"="+l.cfg.profile+"."+regexp.MustCompile(`\W+`).ReplaceAllString(l.label, "-"))
	}
	l.log = &relayLog{}
	p.Stderr = l.log
	l.relay, err = sandbox.StartProcess(ctx, p)
	return err
}

// stopRelay asks the relay to stop and waits for its end.
func (l *lane) stopRelay(ctx context.Context) error {
	if err := l.relay.Signal(os.Interrupt); err != nil {
		return fmt.Errorf("the relay has ended: %w: %s", err, l.relay.Tail())
	}
	code, err := l.relay.Wait(ctx)
	if err == nil && code != 0 {
		err = fmt.Errorf("the relay exited with %d: %s", code, l.relay.Tail())
	}
	return err
}

// get returns the body of a route of the relay's HTTP listener.
func (l *lane) get(ctx context.Context, route string) ([]byte, error) {
	listens := l.log.find(`url=(http://127\S+)`)
	if listens == nil {
		return nil, errors.New("the relay has not logged its address")
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, listens[0][1]+route, http.NoBody)
	if err != nil {
		return nil, err
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close() //nolint:errcheck // the body was read
	return io.ReadAll(res.Body)
}

// allocations reads their total from the relay's metrics.
func (l *lane) allocations(ctx context.Context) (n figure, err error) {
	metrics, err := l.get(ctx, "/metrics")
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(metrics)) {
		if _, err := fmt.Sscanf(line, "go_memstats_mallocs_total %g", &n); err == nil {
			return n, nil
		}
	}
	return 0, errors.New("the relay's metrics count no allocations")
}
