package pump

import (
	"errors"
	"strings"
	"testing"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

func TestAdviceFollowsFromTheCause(t *testing.T) {
	t.Parallel()
	template, err := outbox.ParseTemplate("outbox.{topic}")
	if err != nil {
		t.Fatal(err)
	}
	event := func(payloadBytes int) *outbox.Event {
		return &outbox.Event{ID: "1", Subject: "outbox.b", Payload: make([]byte, payloadBytes)}
	}
	reused := event(1)
	reused.Refuse("its id is used twice")
	all := []string{"outbox.>"}
	for first, test := range map[string]struct {
		stream stream.State
		event  *outbox.Event
	}{
		"nats stream edit S --max-msg-size=-1\nrelay run ": {stream.State{Name: "S", Subjects: all, MaxMsgSize: 2048}, event(5000)},
		"raise max_payload to at least 20":                 {stream.State{Name: "S", Subjects: all}, event(20_000)},
		"nats stream edit S --subjects 'outbox.>'\n":       {stream.State{Name: "S", Subjects: []string{"outbox.a"}}, event(1)},
		"unless you can remove the cause":                  {stream.State{Name: "S", Subjects: all}, reused},
	} {
		poison, is := errors.AsType[*outbox.PoisonError](test.stream.Rules(template, 10_000, 0).Judge(test.event))
		if !is {
			t.Fatalf("%s: the event is no poison", first)
		}
		fix := (&HaltError{Transaction: "T", Events: []*outbox.PoisonError{poison}}).fix()
		if !strings.HasPrefix(fix, first) || strings.Contains(fix, "--column") || !strings.Contains(fix, "relay run --skip-event 'T'") {
			t.Errorf("%s: want %q first:\n%s", poison.Reason, first, fix)
		}
	}
}
