package commands

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// Whatever keeps the relay from delivering, it calls itself not ready within 15 s and says why, stays alive, and is
// ready again within 15 s of the end.
func TestNotReadyDuringOutages(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	away := func(t *testing.T, p *sandbox.Proxy, is bool) {
		t.Helper()
		if err := p.Refuse(t.Context(), is); err != nil {
			t.Fatal(err)
		}
		p.Cut()
	}
	for name, test := range map[string]struct {
		says string
		set  func(t *testing.T, w *world, pg, broker *sandbox.Proxy, broken bool)
	}{
		"PostgreSQL is away": {"PostgreSQL: connection refused", func(t *testing.T, _ *world, pg, _ *sandbox.Proxy, broken bool) { t.Helper(); away(t, pg, broken) }},
		"NATS is away": {"connect to NATS at ", func(t *testing.T, _ *world, _, broker *sandbox.Proxy, broken bool) {
			t.Helper()
			away(t, broker, broken)
		}},
		"the stream is full": {"maximum messages exceeded", func(_ *testing.T, w *world, _, _ *sandbox.Proxy, broken bool) {
			w.limitStream(map[bool]int64{true: 1, false: -1}[broken])
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			database, err := url.Parse(w.database)
			if err != nil {
				t.Fatal(err)
			}
			pg, broker := harness.Proxy(t, database.Host), harness.Proxy(t, sandbox.JetStream(t).Addr())
			database.Host = pg.Addr()
			_, address := w.startRelay("--drain-timeout=100ms", "--database-url="+database.String(), "--nats-url=nats://"+broker.Addr())
			until := func(what string, code int, says string) {
				t.Helper()
				sandbox.WaitFor(t, 15*time.Second, what, func() (bool, error) {
					live, _ := probe(t, address+"/livez")
					ready, text := probe(t, address+"/readyz")
					if live != http.StatusOK {
						t.Errorf("%s: /livez says %d", what, live)
					}
					return ready == code && strings.Contains(text, says), fmt.Errorf("%d %s", ready, text)
				})
			}
			stored := func(n uint64) {
				t.Helper()
				sandbox.WaitFor(t, 15*time.Second, "what was committed is stored", func() (bool, error) {
					r, got := w.status("")
					return messages(r) == n, errors.New(got.stdout)
				})
			}
			w.insert(1)
			stored(1)
			until("ready", http.StatusOK, "ok")
			test.set(t, w, pg, broker, true)
			w.insert(1)
			until("not ready, with the reason", http.StatusServiceUnavailable, test.says)
			test.set(t, w, pg, broker, false)
			until("ready again", http.StatusOK, "ok")
			stored(2)
		})
	}
}

func (w *world) limitStream(messages int64) {
	w.t.Helper()
	stream, err := w.js().Stream(w.t.Context(), w.stream)
	if err != nil {
		w.t.Fatal(err)
	}
	cfg := stream.CachedInfo().Config
	cfg.MaxMsgs = messages
	if _, err := w.js().UpdateStream(w.t.Context(), cfg); err != nil {
		w.t.Fatal(err)
	}
}

func probe(t *testing.T, url string) (code int, text string) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, string(body)
}
