package stream_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/stream"
)

// The answers are scripted, since a real follower lags and answers first only by chance.
func TestInspectWaitsForTheLeader(t *testing.T) {
	t.Parallel()
	nc, err := nats.Connect(sandbox.NATSServer(t, &server.Options{}).ClientURL(), nats.Timeout(time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	_, err = nc.Subscribe("$JS.API.STREAM.INFO.S", func(m *nats.Msg) {
		for last, leader := range []string{"", "b", "a"} {
			_ = m.Respond(fmt.Appendf(nil,
				`{"state":{"last_seq":%d},"cluster":{"name":"x","leader":%q,"replicas":[{"name":"b"},{"name":"c"}]}}`, last, leader))
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	if s, err := stream.Inspect(t.Context(), nc, "", "S"); err != nil || s.LastSeq != 2 {
		t.Errorf("last sequence %d with leader %q, %v", s.LastSeq, s.Leader, err)
	}
}
