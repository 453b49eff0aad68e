package delivery

import (
	"errors"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// usageOf returns what a process has used. It skips the test on a system that cannot tell.
func usageOf(t testing.TB, p *sandbox.Process) sandbox.Usage {
	t.Helper()
	usage, err := p.Usage()
	if errors.Is(err, errors.ErrUnsupported) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	return usage
}

// cpuOf returns the processor time that a relay has used.
func cpuOf(t *testing.T, relay *harness.Relay) time.Duration {
	t.Helper()
	return usageOf(t, relay.Process).CPU
}

func setPostgres(t *testing.T, pg *sandbox.Postgres, name, value string) {
	t.Helper()
	if err := pg.Set(t.Context(), name, value); err != nil {
		t.Fatal(err)
	}
}

const (
	relayRoleSQL    = `CREATE ROLE relay LOGIN REPLICATION PASSWORD 'of-the-role' IN ROLE pg_read_all_data, pg_write_all_data`
	asRelayRole     = "&user=relay&password=of-the-role"
	freeConnections = 15 // that are not reserved for superusers
)

// useUpConnections leaves only reserved connections, even if relay closes one of its own.
func useUpConnections(t *testing.T, w *harness.World) {
	t.Helper()
	for range freeConnections {
		harness.Connect(t, w)
	}
}
