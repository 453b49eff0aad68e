package environment

import (
	"net"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/stream"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// serverStorage is the max_file_store of these tests. It holds about ten of the events that writeLarge commits.
const serverStorage = 1 << 20

// withLittleStorage returns a scene whose NATS server has serverStorage, and whose stream has a max_bytes, or -1.
func withLittleStorage(t *testing.T, maxBytes int64) *fixture.Scene {
	t.Helper()
	srv := sandbox.NATSServer(t, &server.Options{JetStream: true, JetStreamMaxStore: serverStorage})
	address, _ := srv.Addr().(*net.TCPAddr)
	return fixture.NewScene(t, harness.Config{
		NATSURL: srv.ClientURL(), NATSAddr: address.String(),
		Stream: func(c *jetstream.StreamConfig) {
			c.Discard = jetstream.DiscardNew
			c.MaxBytes = maxBytes
		},
	})
}

// writeLarge commits events of 100 kB.
func writeLarge(s *fixture.Scene, events int) {
	s.T.Helper()
	s.Exec(`INSERT INTO outbox (id, topic, payload)
		SELECT gen_random_uuid(), 'a', to_jsonb(repeat('x', 100000)) FROM generate_series(1, $1::int)`, events)
}

// No client can see the server's limit, so nothing can warn of it. relay must not claim that there is none.
func TestServerRunsOutOfStorage(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := withLittleStorage(t, -1)
	relay := s.Start("--listen=127.0.0.1:0")
	harness.AwaitMetric(t, relay, "relay_stream_replicas_behind 0") // so the stream is known
	harness.AwaitMetric(t, relay, "relay_stream_fullness_ratio NaN")
	harness.Says(t, "doctor", harness.Answer(s.World, "doctor"), "(max_file_store)")
	writeLarge(s, 20)
	relay.WaitLog("(10023)")
	relay.WaitLog("max_file_store")
}

// The gauge passes the alert's threshold while delivery still works. The hint keeps a limit, and with it that warning.
func TestStreamRunsOutOfStorage(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const maxBytes = 480_000
	s := withLittleStorage(t, maxBytes)
	relay := s.Start("--listen=127.0.0.1:0")
	harness.AwaitMetric(t, relay, "relay_stream_fullness_ratio 0")
	writeLarge(s, 4)
	s.WaitCount(4)
	used := float64(s.Stream().CachedInfo().State.Bytes) / maxBytes
	if used <= 0.8 {
		t.Fatalf("the test has filled only %f of the stream", used)
	}
	harness.AwaitMetric(t, relay, "relay_stream_fullness_ratio "+strconv.FormatFloat(used, 'g', -1, 64))

	s.Exec(`INSERT INTO outbox (id, topic, payload) VALUES (gen_random_uuid(), 'a', to_jsonb(repeat('x', 77000)))`)
	writeLarge(s, 1)
	relay.WaitLog("maximum bytes exceeded")
	status := harness.Answer(s.World, "status")
	hint := regexp.MustCompile(`nats stream edit \S+ --max-bytes=(\d+)`).FindStringSubmatch(status)
	if hint == nil {
		t.Fatalf("status advises no larger size:\n%s", status)
	}
	beforeEdit, _, _ := strings.Cut(status, hint[0])
	harness.Says(t, "the fix before its command", beforeEdit, "max_file_store on every NATS server")
	larger, err := strconv.ParseInt(hint[1], 10, 64)
	s.Must(err)
	harness.Reconfigure(t, s.World, func(c *jetstream.StreamConfig) { c.MaxBytes = larger })
	s.WaitCount(6)
}

// A cluster refuses a stream that is too large for its servers with another error than a single server does.
func TestClusterHasNoRoomForTheStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	ctx := sandbox.Patient(t)
	cluster, err := sandbox.StartNATSCluster(ctx, sandbox.NATSConfig{})
	sandbox.Require(t, err)
	t.Cleanup(func() { _ = cluster.Close() })
	nc, err := stream.DialAPI(ctx, stream.ConnConfig{URL: cluster.URL()})
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	tooLarge := stream.Options{Name: "OUTBOX", SubjectTemplate: "outbox.{topic}", Replicas: 3, MaxBytes: 1 << 55}
	var refusal error
	sandbox.WaitFor(t, harness.Limit, "the cluster has a leader, which refuses the size", func() (bool, error) {
		_, _, _, refusal = stream.Create(ctx, nc, "", tooLarge)
		return refusal != nil && strings.Contains(refusal.Error(), "insufficient storage"), refusal
	})
	harness.Says(t, "the fix", finding.Fix(refusal), "--max-bytes", "max_file_store")
}
