package stream

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestTieredAccount(t *testing.T) {
	t.Parallel()
	tiered := server.NewAccount("tiered")
	srv := sandbox.NATSServer(t, &server.Options{
		JetStream: true, JetStreamLimits: server.JSLimitOpts{Duplicates: time.Minute, MaxRequestBatch: 5},
		Accounts: []*server.Account{tiered}, Users: []*server.User{{Username: "u", Password: "p", Account: tiered}},
	})
	tiered, err := srv.LookupAccount("tiered")
	must(t, err)
	must(t, tiered.EnableJetStream(map[string]server.JetStreamAccountLimits{
		"R1": {MaxStore: 1 << 20, MaxBytesRequired: true, MaxConsumers: 1}, "R3": {MaxStore: 5 << 20},
	}, nil))
	nc := dial(t, ConnConfig{URL: srv.ClientURL(), User: "u", Password: "p"})
	opts := Options{Name: "S", SubjectTemplate: "s.{topic}"}
	for _, opts.MaxBytes = range []int64{0, 2 << 20} {
		if _, _, _, err := Create(t.Context(), nc, "", opts); !strings.Contains(finding.Fix(err), "--max-bytes") {
			t.Errorf("%d bytes: %v, fix %q", opts.MaxBytes, err, finding.Fix(err))
		}
	}
	opts.MaxBytes = 1 << 19
	for range 2 {
		_, s, diff, err := Create(t.Context(), nc, "", opts)
		if err != nil || len(diff) > 0 || s.MaxBytes != 1<<19 || s.DuplicateWindow != time.Minute {
			t.Fatalf("%+v, %v, %v", s, diff, err)
		}
	}
	const stored = 3 * shortScan
	for range stored {
		_, err := nc.RequestMsgWithContext(t.Context(), &nats.Msg{Subject: "s.x", Header: nats.Header{"A": {"b"}}})
		must(t, err)
	}
	s, err := Inspect(t.Context(), nc, "", "S")
	must(t, err)
	account, err := AskAccount(t.Context(), nc, "")
	must(t, err)
	for replicas, want := range map[int]Quota{
		1: {Tier: "R1", Used: int64(s.Bytes), Limit: 1 << 20, MaxBytesRequired: true}, 3: {Tier: "R3", Limit: 5 << 20}, 5: {Tier: "R5"},
	} {
		if got, ok := account.Quota(State{Replicas: replicas}); got != want || ok != (want.Limit > 0) {
			t.Errorf("%+v, %t, want %+v", got, ok, want)
		}
	}

	deletions, err := nc.SubscribeSync("$JS.EVENT.ADVISORY.API")
	must(t, err)
	byConsumer := 0
	must(t, (&Reader{Conn: nc, Stream: s, Subjects: ">"}).Scan(t.Context(), 1, stored, func(m Message) bool {
		if m.Header == nil {
			byConsumer++
		}
		return true
	}))
	for { // the server's audit trail has the request, whereas an expiry has none
		m, err := deletions.NextMsg(sandbox.Stretch(10 * time.Second))
		must(t, err)
		if text := string(m.Data); strings.Contains(text, "CONSUMER.DELETE.S.") && strings.Contains(text, `success\":true`) {
			break
		}
	}
	if byConsumer == 0 {
		t.Error("the consumer delivered nothing under max_request_batch")
	}
}

func TestAPIPrefixSettings(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "context.json")
	must(t, os.WriteFile(file, []byte(`{"jetstream_api_prefix": "from.context"}`), 0o600))
	for _, c := range []struct {
		cfg  ConnConfig
		want string // empty: an error
	}{
		{ConnConfig{JSAPIPrefix: "word"}, "word."},
		{ConnConfig{JSAPIPrefix: "JS.a.API."}, "JS.a.API."},
		{ConnConfig{Context: file}, "from.context."},
		{ConnConfig{Context: file, JSDomain: "hub"}, "$JS.hub.API."},
		{ConnConfig{JSAPIPrefix: "JS.a.API.>"}, ""},
		{ConnConfig{JSAPIPrefix: "."}, ""},
		{ConnConfig{JSAPIPrefix: "a", JSDomain: "hub"}, ""},
		{ConnConfig{JSDomain: "hub."}, ""},
	} {
		for range 2 { // each connection resolves again
			var err error
			if c.cfg, err = c.cfg.Resolve(); (err != nil) != (c.want == "") || err == nil && apiPrefix(c.cfg.JSDomain) != c.want {
				t.Errorf("%+v, %v, want %q", c.cfg, err, c.want)
			}
		}
	}
}
