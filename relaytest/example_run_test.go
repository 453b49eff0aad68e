package relaytest_test

import (
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

// t is the test in which the example runs, since an example cannot have a parameter.
var t *testing.T

func TestExample(test *testing.T) {
	t = test
	url := sandbox.Database(t)
	t.Setenv("DATABASE_URL", url)
	t.Setenv("NATS_URL", sandbox.JetStream(t).URL())
	exec(t, connect(t, url), "CREATE TABLE shipments (details jsonb)")
	Example()
}
