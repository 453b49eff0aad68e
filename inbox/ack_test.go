package inbox

import (
	"context"
	"regexp"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// A server can be configured to put domain and account into the subjects of acks. A user with permissions from before that
// gets events and cannot ack them. The log names the subject to allow, and allowing it is enough.
func TestRunMayNotAck(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	pool, _ := shop(t)
	allowed := []string{"$JS.API.CONSUMER.INFO.S.c", "$JS.API.CONSUMER.MSG.NEXT.S.c", "$JS.ACK.S.c.>"}
	broker, err := sandbox.StartNATS(t.Context(), sandbox.NATSConfig{Configure: func(o *server.Options) {
		o.FeatureFlags = map[string]bool{server.FeatureFlagJsAckFormatV2: true}
		o.Users = []*server.User{{Username: "admin", Password: "x"}, {Username: "c", Password: "x", Permissions: &server.Permissions{
			Publish: &server.SubjectPermission{Allow: allowed}, Subscribe: &server.SubjectPermission{Allow: []string{"_INBOX.>"}},
		}}}
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = broker.Close() })
	as := func(user string) jetstream.JetStream {
		t.Helper()
		nc, err := nats.Connect(broker.URL(), nats.UserInfo(user, "x"), nats.Timeout(sandbox.Patience),
			nats.MaxReconnects(-1), nats.ReconnectWait(50*time.Millisecond))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(nc.Close)
		js, err := jetstream.New(nc)
		if err != nil {
			t.Fatal(err)
		}
		return js
	}
	admin := as("admin")
	if _, err := admin.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}}); err != nil {
		t.Fatal(err)
	}
	created, err := admin.CreateConsumer(t.Context(), "S", ConsumerConfig("c"))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := admin.Publish(t.Context(), "s", nil, jetstream.WithMsgID("e0")); err != nil {
		t.Fatal(err)
	}
	consumer, err := as("c").Consumer(t.Context(), "S", "c")
	if err != nil {
		t.Fatal(err)
	}
	log, ended := &logBuffer{}, make(chan error, 1)
	ctx, cancel := context.WithCancel(sandbox.Patient(t))
	go func() {
		ended <- Run(ctx, Config{Consumer: consumer, DB: pool, Name: "c", Log: log.logger(), Handle: func(context.Context, pgx.Tx, Message) error { return nil }})
	}()
	log.wait(t, "allow this NATS user to publish to the ack_subject")
	allowed = append(allowed, regexp.MustCompile(`ack_subject=(\S+)`).FindStringSubmatch(log.String())[1])
	broker.Stop()
	if err := broker.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	sandbox.WaitFor(t, limit, "the ack gets through", func() (bool, error) {
		info, err := created.Info(t.Context())
		return err == nil && info.AckFloor.Stream == 1, nil
	})
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
