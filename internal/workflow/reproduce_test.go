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
