package workflow_test

import (
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/workflow"
	"github.com/relay/relay/outbox"
)

// A stream with sources is shared, but a template that begins with a column has no filter for relay's part of it.
func TestCloneCheckWithAWholeSubject(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newApp(t, "")
	s.publish("", seedID, 1)
	config := s.Stream().CachedInfo().Config
	config.Sources = []*jetstream.StreamSource{{Name: sandbox.Name(t)}}
	if _, err := s.JS.UpdateStream(t.Context(), config); err != nil {
		t.Fatal(err)
	}
	template, err := outbox.ParseTemplate("{topic}")
	if err != nil {
		t.Fatal(err)
	}
	p := pipelineOf(s.World, &command{})
	p.Subject = template
	system := s.text("SELECT system_identifier::text FROM pg_control_system()")
	if at, err := workflow.LastDelivery(t.Context(), p, system); err != nil || at.IsZero() {
		t.Errorf("the last delivery is %v: %v", at, err)
	}
}
