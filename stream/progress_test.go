package stream

import (
	"testing"
	"time"
)

func TestOnlyAConsumerOfNewMessagesMayBeginLate(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		policy string
		stored time.Duration // after the consumer's creation
		want   bool
	}{
		{"new", 10*time.Second - 1, true},
		{"new", 10 * time.Second, false},
		{"all", time.Second, false},
	} {
		var consumer Consumer
		consumer.info.Created = time.Now()
		consumer.info.Config.DeliverPolicy = c.policy
		if got := consumer.MayBeginAfter(&Message{StoredAt: consumer.Created().Add(c.stored)}); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
