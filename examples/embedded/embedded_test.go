package embedded

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/pipeline"
	"github.com/relay/relay/stream"
)

func TestMain(m *testing.M) { os.Exit(sandbox.Run(m)) }

func TestTwoPipelinesInOneProcess(t *testing.T) {
	const events, limit = 20, 30 * time.Second
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	natsURL, mux := sandbox.JetStream(t).URL(), http.NewServeMux()
	get := func(path string) *httptest.ResponseRecorder {
		answer := httptest.NewRecorder()
		mux.ServeHTTP(answer, httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, nil))
		return answer
	}
	databases := map[string]string{sandbox.Name(t): sandbox.Database(t), sandbox.Name(t): sandbox.Database(t)}
	ctx, cancel := context.WithTimeout(t.Context(), sandbox.Stretch(4*limit))
	var relays sync.WaitGroup
	defer relays.Wait()
	defer cancel()
	for name, url := range databases {
		relays.Go(func() {
			if err := Relay(ctx, mux, name, url, natsURL); err != nil {
				t.Error(err)
			}
		})
	}
	for name, url := range databases {
		sandbox.WaitFor(t, limit, name+" is ready", func() (bool, error) { return get("/"+name+"/readyz").Code == http.StatusOK, nil })
		conn, err := pgx.Connect(ctx, url)
		check(err)
		_, err = conn.Exec(ctx, `INSERT INTO outbox (topic, payload) SELECT 'x', to_jsonb($1::text || n) FROM generate_series(1, $2::int) n`,
			name, events)
		check(errors.Join(err, conn.Close(ctx)))
	}

	nc, err := nats.Connect(natsURL)
	check(err)
	defer nc.Close()
	js, err := jetstream.New(nc)
	check(err)
	for name, url := range databases {
		p, err := pipeline.New(pipeline.Config{DatabaseURL: url, NATS: stream.ConnConfig{URL: natsURL}, Slot: name})
		check(err)
		report, err := p.Verify(ctx, pipeline.VerifyOptions{})
		check(err)
		s, err := js.Stream(ctx, name)
		check(err)
		if stored := s.CachedInfo().State.Msgs; !report.Balanced() || report.Rows != events || stored != events {
			t.Fatalf("%d messages, %+v", stored, report)
		}
		for n := uint64(1); n <= events; n++ {
			m, err := s.GetMsg(ctx, n)
			check(err)
			if want := fmt.Sprintf(`"%s%d"`, name, n); string(m.Data) != want {
				t.Errorf("got %s, want %s", m.Data, want)
			}
		}
		if status := get("/" + name + "/status").Body.String(); !strings.Contains(status, name) {
			t.Errorf("the status of %s: %s", name, status)
		}
	}
}

func TestTheManualShowsThisCode(t *testing.T) {
	source, errSource := os.ReadFile("embedded.go")
	page, errPage := os.ReadFile("../../docs/embedding.md")
	if err := errors.Join(errSource, errPage); err != nil {
		t.Fatal(err)
	}
	_, code, found := strings.Cut(string(source), "\nfunc ")
	if !found || !strings.Contains(string(page), code) || strings.Count(code, "\n") >= 20 {
		t.Errorf("want this in the manual, and under 20 lines:\n%s", code)
	}
}
