package pump

import (
	"context"
	"io"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/relay/relay/slot"
)

// PostgreSQL closes each connection. The pauses between the attempts double up to a second, because a failover can end
// at any moment.
func TestPausesOfAStandby(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const ms = time.Millisecond
		want := []time.Duration{0, 100 * ms, 200 * ms, 400 * ms, 800 * ms, time.Second, time.Second, time.Second}
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		var pauses []time.Duration
		last := time.Now()
		relay := New(Config{
			Random: func() float64 { return 0.5 }, // no jitter
			Inspect: func(context.Context) (slot.State, error) {
				pauses = append(pauses, time.Since(last).Round(ms))
				last = time.Now()
				if len(pauses) == len(want) {
					stop()
				}
				return slot.State{}, io.ErrUnexpectedEOF
			},
		}, nil, slog.New(slog.DiscardHandler))
		if err := relay.Run(ctx); err != nil {
			t.Error(err)
		}
		if !slices.Equal(pauses, want) {
			t.Errorf("the attempts followed pauses of %v, want %v", pauses, want)
		}
	})
}
