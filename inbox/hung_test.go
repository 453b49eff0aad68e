package inbox

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
)

func TestHungHandlerHidesNoError(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, quick)
	var hangs atomic.Bool
	released, ended, log := make(chan struct{}), make(chan error, 1), &logBuffer{}
	release := sync.OnceFunc(func() { close(released) })
	defer release()
	go func() {
		ended <- Serve(m.consumerContext(), m.service(Service{Config: Config{Log: log.logger()}, Handle: func(context.Context, pgx.Tx, Message) error {
			hangs.Store(true)
			<-released
			return nil
		}}))
	}()
	m.publishNumbered(0, 1)
	sandbox.WaitFor(t, limit, "the handler hangs", func() (bool, error) { return hangs.Load(), nil })
	m.must(m.stream.DeleteConsumer(t.Context(), m.name))
	log.wait(t, `level=ERROR msg="the consumer stops`)
	release()
	if err := <-ended; err == nil || !strings.Contains(err.Error(), "consumer deleted") || !strings.Contains(log.String(), "consumer deleted") {
		t.Errorf("Serve returns %v after the log:\n%s", err, log)
	}
}
