package integrations

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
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
)

func TestMain(m *testing.M) {
	// GORM has no way to stop the goroutine of its statement cache.
	os.Exit(sandbox.Run(m, goleak.IgnoreTopFunction("gorm.io/gorm/internal/lru.NewLRU[...].func1"))) //nolint:forbidigo // TestMain
}

// Two pipelines are set up, and their service then starts while NATS is down.
func TestTwoPipelinesInOneProcess(t *testing.T) {
	const events, limit = 20, time.Minute
	cluster, err := sandbox.StartNATSCluster(t.Context(), sandbox.NATSConfig{})
	check(t, err)
	defer cluster.Close()
	natsURL, mux := cluster.URL(), http.NewServeMux()
	get := func(path string) *httptest.ResponseRecorder {
		answer := httptest.NewRecorder()
		mux.ServeHTTP(answer, httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, nil))
		return answer
	}
	databases := map[string]string{sandbox.Name(t): sandbox.Database(t), sandbox.Name(t): sandbox.Database(t)}
	pipelines := map[string]*pipeline.Pipeline{}
	for name, url := range databases {
		pipelines[name], err = NewPipeline(name, url, natsURL)
		check(t, err)
		sandbox.WaitFor(t, limit, "the cluster has elected a leader, and "+name+" is set up", func() (bool, error) {
			err := pipelines[name].Setup(t.Context())
			return err == nil, err
		})
	}
	for _, node := range cluster.Nodes() {
		check(t, node.Stop(t.Context()))
	}

	ctx, cancel := context.WithCancel(t.Context())
	var relays sync.WaitGroup
	defer relays.Wait()
	defer cancel()
	for name, url := range databases {
		relays.Go(func() {
			if err := Relay(ctx, mux, name, pipelines[name]); err != nil {
				t.Error(err)
			}
		})
		sandbox.WaitFor(t, limit, name+" runs without NATS", func() (bool, error) { return get("/"+name+"/livez").Code == http.StatusOK, nil })
		conn, err := pgx.Connect(ctx, url)
		check(t, err)
		_, err = conn.Exec(ctx, `INSERT INTO outbox (topic, payload) SELECT 'x', to_jsonb($1::text || n) FROM generate_series(1, $2::int) n`,
			name, events)
		check(t, errors.Join(err, conn.Close(ctx)))
	}
	for _, node := range cluster.Nodes() {
		check(t, node.Start(ctx))
	}

	nc, err := nats.Connect(natsURL)
	check(t, err)
	defer nc.Close()
	js, err := jetstream.New(nc)
	check(t, err)
	for name, p := range pipelines {
		var s jetstream.Stream
		sandbox.WaitFor(t, limit, "all replicas of "+name+" have its events", func() (bool, error) {
			if s, err = js.Stream(ctx, name); err != nil {
				return false, err
			}
			info := s.CachedInfo()
			lags := func(peer *jetstream.PeerInfo) bool { return !peer.Current }
			return info.State.Msgs >= events && info.Cluster.Leader != "" && !slices.ContainsFunc(info.Cluster.Replicas, lags), nil
		})
		if config := s.CachedInfo().Config; config.Replicas != 3 || config.MaxAge != 7*24*time.Hour {
			t.Errorf("the stream is not that of the checklist: %+v", config)
		}
		report, err := p.Verify(ctx, pipeline.VerifyOptions{})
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
