package integrations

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
	"go.uber.org/goleak"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/pipeline"
	"github.com/relay/relay/stream"
)

func TestMain(m *testing.M) {
	// GORM has no way to stop the goroutine of its statement cache.
	os.Exit(sandbox.Run(m, goleak.IgnoreTopFunction("gorm.io/gorm/internal/lru.NewLRU[...].func1"))) //nolint:forbidigo // TestMain
}

func TestTwoPipelinesInOneProcess(t *testing.T) {
	const events, limit = 20, 30 * time.Second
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
		check(t, err)
		_, err = conn.Exec(ctx, `INSERT INTO outbox (topic, payload) SELECT 'x', to_jsonb($1::text || n) FROM generate_series(1, $2::int) n`,
			name, events)
		check(t, errors.Join(err, conn.Close(ctx)))
	}

	nc, err := nats.Connect(natsURL)
	check(t, err)
	defer nc.Close()
	js, err := jetstream.New(nc)
	check(t, err)
	for name, url := range databases {
		p, err := pipeline.New(pipeline.Config{DatabaseURL: url, NATS: stream.ConnConfig{URL: natsURL}, Slot: name})
		check(t, err)
		report, err := p.Verify(ctx, pipeline.VerifyOptions{})
		check(t, err)
		s, err := js.Stream(ctx, name)
		check(t, err)
		if stored := s.CachedInfo().State.Msgs; !report.Balanced() || report.Rows != events || stored != events {
			t.Fatalf("%d messages, %+v", stored, report)
		}
		for n := uint64(1); n <= events; n++ {
			m, err := s.GetMsg(ctx, n)
			check(t, err)
			if want := fmt.Sprintf(`"%s%d"`, name, n); string(m.Data) != want {
				t.Errorf("got %s, want %s", m.Data, want)
			}
		}
		if status := get("/" + name + "/status").Body.String(); !strings.Contains(status, name) {
			t.Errorf("the status of %s: %s", name, status)
		}
	}
}
