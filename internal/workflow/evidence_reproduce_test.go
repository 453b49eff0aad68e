package workflow

import (
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// The publisher spells the header Status in lower case if the payload is empty. Either message comes from the same row.
func TestBothSpellingsOfStatusReproduceARow(t *testing.T) {
	t.Parallel()
	row := outbox.Event{Headers: []outbox.Header{{Name: "Status", Value: "paid"}}}
	for name, same := range map[string]bool{"Status": true, "status": true, "State": false} {
		difference := differ(&row, &stream.Message{Header: nats.Header{name: {"paid"}}})
		if (difference == "") != same {
			t.Errorf("a message with the header %s: difference %q", name, difference)
		}
	}
}

// NATS 2.11 and 2.12 store the header Traceparent in lower case, and other versions store it as it is.
func TestBothSpellingsOfTraceparentReproduceARow(t *testing.T) {
	t.Parallel()
	row := outbox.Event{Headers: []outbox.Header{{Name: "Traceparent", Value: "00-01-02-01"}, {Name: "Zone", Value: "eu"}}}
	for name, same := range map[string]bool{"Traceparent": true, "traceparent": true, "tracestate": false} {
		difference := differ(&row, &stream.Message{Header: nats.Header{name: {"00-01-02-01"}, "Zone": {"eu"}}})
		if (difference == "") != same {
			t.Errorf("a message with the header %s: difference %q", name, difference)
		}
	}
}

// Consumers look a header up by its exact name, so settings that spell any other header differently are other settings.
func TestOtherHeadersMustKeepTheirCase(t *testing.T) {
	t.Parallel()
	row := outbox.Event{Headers: []outbox.Header{{Name: "Tenant", Value: "a"}}}
	if differ(&row, &stream.Message{Header: nats.Header{"tenant": {"a"}}}) == "" {
		t.Error("the header Tenant reproduces a message with the header tenant")
	}
}
