package main

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

// TestConsumers plays one short round. Its seed draws PgBouncer and a lagging standby, and restarts PostgreSQL.
// .ci/run plays an aging round, which takes a minute.
func TestConsumers(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	if _, err := exec.LookPath("pgbouncer"); err != nil && os.Getenv("CI") != "true" {
		t.Skip(sandbox.ErrNoPgBouncer)
	}
	var out strings.Builder
	args := strings.Fields("chaos --consumers --seconds 4 --rate 40 --every 1s --seed 14076 --logs " + t.TempDir())
	if code := command(t.Context(), args, &out, &out); code != 0 {
		t.Errorf("exit code %d:\n%s", code, &out)
	}
}
