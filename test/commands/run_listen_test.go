package commands

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/health/monitor"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/pump"
)

// A relay answers about itself on real servers, from the first moment to the last.
func TestRunListens(t *testing.T) {
	t.Parallel()
	stream := strings.ToUpper(sandbox.Name(t))
	env := []string{
		"DATABASE_URL=" + sandbox.Database(t), "NATS_URL=" + sandbox.JetStream(t).URL(), "RELAY_SLOT=" + sandbox.Name(t),
		"RELAY_STREAM=" + stream, "RELAY_SUBJECT=" + strings.ToLower(stream) + ".{topic}",
	}
	for _, args := range []string{"outbox create", "stream create", "slot create"} {
		if got := relay(t, env, args); got.code != exitOK {
			t.Fatalf("%s: %+v", args, got)
		}
	}
	ctx, stop := context.WithCancel(sandbox.Patient(t))
	defer stop()
	logs, w := io.Pipe()
	code := make(chan int, 1)
	go func() {
		code <- app.Run(ctx, []string{"relay", "run", "--listen=127.0.0.1:0"}, io.Discard, w, env)
		w.Close()
	}()
	url := make(chan string, 1)
	go func() {
		found := regexp.MustCompile(`url=(http://\S+)`)
		for lines := bufio.NewScanner(logs); lines.Scan(); {
			if m := found.FindStringSubmatch(lines.Text()); m != nil {
				url <- m[1]
			}
		}
	}()
	var base string
	select {
	case base = <-url:
	case <-time.After(20 * time.Second):
		t.Fatal("the relay does not say where it listens")
	}
	get := func(path string) (int, string) {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, base+path, http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := http.DefaultTransport.RoundTrip(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		return resp.StatusCode, string(body)
	}
	var s monitor.Self
	sandbox.WaitFor(t, 20*time.Second, "the relay publishes and has caught up", func() (bool, error) {
		_, body := get("/status")
		s = monitor.Self{}
		err := json.Unmarshal([]byte(body), &s)
		return s.State == string(pump.StatePublishing) && s.LagSeconds != nil && *s.LagSeconds == 0 && s.ConfirmedLSN != nil, err
	})
	if !s.Ready || s.Reason != nil || s.WaitingFor != nil {
		t.Errorf("%+v", s)
	}
	for path, want := range map[string]string{
		"/livez": "ok", "/readyz": "ok", "/metrics": "\nrelay_leader 1\n",
	} {
		if code, body := get(path); code != http.StatusOK || !strings.Contains(body, want) {
			t.Errorf("%s: %d\n%s", path, code, body)
		}
	}
	if _, body := get("/metrics"); !strings.Contains(body, "\nrelay_slot_status{status=\"reserved\"} 1\n") ||
		strings.Contains(body, "\nrelay_slot_catalog_age_transactions NaN\n") {
		t.Errorf("the slot's state is missing:\n%s", body)
	}
	http.DefaultTransport.(*http.Transport).CloseIdleConnections() //nolint:forcetypeassert // it is one
	stop()
	if got := <-code; got != exitOK {
		t.Errorf("exit %d", got)
	}
}

func TestListenAddress(t *testing.T) {
	t.Parallel()
	var lc net.ListenConfig
	taken, err := lc.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	got := relay(t, nowhere, "run", "--listen", taken.Addr().String())
	if got.code != exitFailed || !strings.Contains(got.stderr, "cannot listen on "+taken.Addr().String()) ||
		!strings.Contains(got.stderr, "--listen") {
		t.Errorf("an address that is taken: %+v", got)
	}
	if got := relay(t, nowhere, "run", "--listen", "nine"); got.code != exitUsage ||
		!strings.Contains(got.stderr, `--listen "nine"`) {
		t.Errorf("no address: %+v", got)
	}
}
