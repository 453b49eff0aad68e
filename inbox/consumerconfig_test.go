package inbox

import (
	"reflect"
	"testing"

	"github.com/nats-io/nats.go/jetstream"
)

// A setting of the JetStream consumer can cost an event its effect or its payload. So when nats.go adds one, somebody
// must decide what package inbox does about it, and enter it here.
func TestEveryConsumerSettingIsClassified(t *testing.T) {
	t.Parallel()
	classes := map[string][]string{
		"checkConsumer refuses the values that lose events or the order": {
			"Durable", "AckPolicy", "MaxDeliver", "InactiveThreshold", "MaxAckPending", "MaxRequestExpires", "PriorityPolicy",
			"PinnedTTL",
		},
		"each delivery is checked":                              {"HeadersOnly"},
		"it sets the start, before which verify counts":         {"DeliverPolicy", "OptStartSeq", "OptStartTime"},
		"it is recorded in inbox_consumers, for verify":         {"FilterSubject", "FilterSubjects"},
		"the pull requests follow it":                           {"MaxRequestBatch", "PriorityGroups"},
		"the ack deadline is extended in time":                  {"AckWait", "BackOff"},
		"it can lose the consumer, which is then created again": {"MemoryStorage", "Replicas"},
		"it only delays":                                        {"ReplayPolicy", "PauseUntil", "MaxWaiting", "MaxRequestMaxBytes"},
		"it does not concern the deliveries":                    {"Name", "Description", "SampleFrequency", "Metadata"},
		"it is for push consumers, and is refused or ignored": {
			"RateLimit", "DeliverSubject", "DeliverGroup", "FlowControl", "IdleHeartbeat",
		},
	}
	unmatched := map[string]bool{}
	for _, names := range classes {
		for _, name := range names {
			unmatched[name] = true
		}
	}
	for _, field := range reflect.VisibleFields(reflect.TypeFor[jetstream.ConsumerConfig]()) {
		if !unmatched[field.Name] {
			t.Errorf("jetstream.ConsumerConfig.%s has no class: can it skip, change or reorder an event?", field.Name)
		}
		delete(unmatched, field.Name)
	}
	for name := range unmatched {
		t.Errorf("jetstream.ConsumerConfig has no field %s", name)
	}
}
