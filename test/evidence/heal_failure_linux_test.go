package evidence

import (
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// A limit on the size of files stands in for a full temporary directory.
func TestFailedRepairSaysWhy(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	const events = 60_000 // more than a comparison sorts in memory
	s := fixture.NewScene(t, harness.Config{Postgres: harness.OwnPostgres(t, nil)})
	s.Deliver(1)
	s.LoseSlot(0)
	s.Exec(`BEGIN`) // the repair waits for this
	fixture.InsertAtOnce(s.World, 2, events)
	s.Relay = s.Start(fixture.Healing)
	var limit unix.Rlimit
	s.Must(unix.Getrlimit(unix.RLIMIT_FSIZE, &limit))
	s.Must(unix.Prlimit(s.Relay.PID(), unix.RLIMIT_FSIZE, &unix.Rlimit{Cur: 1 << 20, Max: limit.Max}, nil))
	s.Exec(`COMMIT`)

	s.Relay.WaitLog("TMPDIR")
	for what, text := range map[string]string{
		"the log": s.Relay.Log(), "status": harness.Answer(s.World, "status", "--json"), "doctor": harness.Answer(s.World, "doctor", "--json"),
	} {
		harness.Says(t, what, text, "repair_failed", "file too large", "free space")
		if blame := regexp.MustCompile(`postgres_unreachable|end the transactions`).FindString(text); blame != "" {
			t.Errorf("%s says %q", what, blame)
		}
	}

	s.Must(unix.Prlimit(s.Relay.PID(), unix.RLIMIT_FSIZE, &limit, nil))
	harness.Leads(t, s.Relay)
	s.WaitCount(events)
	s.LoseSlot(0)
	if out := harness.Answer(s.World, "status", "--json"); strings.Contains(out, "repair_failed") {
		t.Errorf("the failure outlasts the repair:\n%s", out)
	}
}
