package inbox

import (
	"context"
	"errors"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// A member of a NATS cluster that has been assigned a consumer, and has not created it yet, answers that the consumer
// is not found. A replica can get that answer if another one creates the consumer at the same moment.
const (
	newConsumerPause = 250 * time.Millisecond
	newConsumerAsks  = 20 // which take 5 s
)

// untilKnown calls ask, a request for a consumer that should exist, until the answer is anything but "not found". It
// returns that error only if it lasts, as for a consumer that was deleted.
func untilKnown[T any](ctx context.Context, ask func(context.Context) (T, error)) (T, error) {
	for asked := 1; ; asked++ {
		answer, err := ask(ctx)
		if !errors.Is(err, jetstream.ErrConsumerNotFound) || asked == newConsumerAsks {
			return answer, err
		}
		if !wait(ctx.Done(), newConsumerPause) {
			return answer, ctx.Err()
		}
	}
}
