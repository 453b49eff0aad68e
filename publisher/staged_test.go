package publisher

import (
	"log/slog"
	"testing"

	"github.com/relay/relay/stream"
)

func TestStepDownIsALastResort(t *testing.T) {
	t.Parallel()
	old := stream.State{Replicas: 3, APILevel: 1}
	for name, c := range map[string]struct {
		stream stream.State
		fence  stream.Fence
		ids    string // of the refused events, a letter each
		want   int
	}{
		"persistent":  {old, stream.FenceStream, "aaaaaaaaa", 1},
		"transient":   {old, stream.FenceStream, "aabbcc", 0},
		"no fence":    {old, stream.FenceNone, "aaaa", 0},
		"NATS 2.12":   {stream.State{Replicas: 3, APILevel: 2}, stream.FenceStream, "aaaa", 0},
		"one replica": {stream.State{Replicas: 1}, stream.FenceStream, "aaaa", 0},
		"full":        {stream.State{Replicas: 3, Discard: "new", MaxMsgs: 5, Messages: 5}, stream.FenceStream, "aaaa", 0},
	} {
		p, got := &Publisher{log: slog.New(slog.DiscardHandler), stream: c.stream, fence: c.fence}, 0
		for _, id := range c.ids {
			_ = p.noteStaged(&EpochError{EventID: string(id), staged: true})
			if p.stepDown() != nil {
				got++
			}
		}
		if got != c.want {
			t.Errorf("%s: %d step-downs, want %d", name, got, c.want)
		}
	}
}
