package commands

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

func TestSetupAppliesStreamFlagsOnlyToANewStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	name, url := strings.ToUpper(sandbox.Name(t)), sandbox.JetStream(t).URL()
	env := []string{
		"DATABASE_URL=" + sandbox.Database(t), "NATS_URL=" + url, "RELAY_SLOT=" + sandbox.Name(t),
		"RELAY_STREAM=" + name, "RELAY_SUBJECT=" + strings.ToLower(name) + ".{topic}",
	}
	nc, err := nats.Connect(url, nats.Timeout(sandbox.Patience))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}

	if got := relay(t, env, "setup --max-age 1m --duplicate-window 2m"); got.code != exitUsage || !strings.Contains(got.stderr, "--max-age") {
		t.Errorf("a window beyond the maximum age: %+v", got)
	}
	// The server is no cluster, so its refusal shows that it was asked for the replicas.
	if got := relay(t, env, "setup --replicas 3"); got.code != exitFailed || !strings.Contains(got.stderr, "replicas") {
		t.Errorf("three replicas on one server: %+v", got)
	}
	for _, step := range []struct{ flags, want string }{
		{"--max-age 7d --max-bytes 1MiB --duplicate-window 5m", "stream " + name + " created"},
		{"--replicas 3 --max-age 1d --max-bytes 2MiB --duplicate-window 1m", "left as it is: replicas: is 1, want 3"},
	} {
		if got := relay(t, env, "setup "+step.flags); got.code != exitOK || !strings.Contains(got.stdout, step.want) {
			t.Fatalf("relay setup %s: %+v", step.flags, got)
		}
		s, err := js.Stream(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		if c := s.CachedInfo().Config; c.MaxAge != 7*24*time.Hour || c.MaxBytes != 1<<20 || c.Duplicates != 5*time.Minute {
			t.Errorf("after relay setup %s: %+v", step.flags, c)
		}
	}
}
