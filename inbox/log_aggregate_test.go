package inbox

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
)

// Whoever is on call knows the order, and searches the service's log for it.
func TestFailuresAreLoggedWithTheirAggregate(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t, noRedelivery)
	m.publishMany(1, 1)
	fail := func(context.Context, pgx.Tx, Message) error { return errors.New("out of stock") }
	runner := m.start(Config{Attempts: 2, Handle: fail})
	runner.log.wait(t, "it is in inbox_dead")
	if err := AskRetry(t.Context(), m.pool, m.name, "e0"); err != nil {
		t.Fatal(err)
	}
	runner.log.wait(t, "failed once more")
	failures := 0
	for line := range strings.Lines(runner.log.String()) {
		if !strings.Contains(line, "out of stock") {
			continue
		}
		failures++
		if strings.Count(line, " aggregate_id=a0 ") != 1 {
			t.Errorf("want the aggregate once: %s", line)
		}
	}
	if failures != 3 {
		t.Errorf("%d failures, want those of two attempts and a retry:\n%s", failures, runner.log.String())
	}
}
