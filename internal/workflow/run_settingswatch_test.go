package workflow_test

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

func TestAcceptedStreamSettingsAreResolved(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newApp(t, "")
	relay := s.start("run --listen 127.0.0.1:0").await("msg=leading")
	s.editStream(func(c *jetstream.StreamConfig) { c.MaxAge = time.Hour })
	relay.awaitWithPage("code=stream_changed")
	resolved := func() (bool, error) {
		f := s.status(relay).LastFailure
		if f == nil || *f.Code != string(finding.StreamChanged) {
			t.Fatalf("the last failure is %+v", f)
		}
		return f.Resolved, nil
	}
	if early, _ := resolved(); early {
		t.Error("the change is resolved before it is accepted")
	}
	s.do("stream accept", 0, "max_age")
	sandbox.WaitFor(t, harness.Limit, "the change is resolved", resolved)
}
