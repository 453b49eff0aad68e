package test

import (
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// A limit on the size of files stands in for a full temporary directory.
func TestFailedRepairSaysWhy(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	const events = 60_000 // more than a comparison sorts in memory
	s := newScene(t, harness.Config{Postgres: ownPostgres(t, nil)})
	s.deliver(1)
	s.loseSlot(0)
	s.Exec(`BEGIN`) // the repair waits for this
	insertAtOnce(s.World, 2, events)
	s.relay = s.Start(healing)
	var limit unix.Rlimit
	s.must(unix.Getrlimit(unix.RLIMIT_FSIZE, &limit))
	s.must(unix.Prlimit(s.relay.PID(), unix.RLIMIT_FSIZE, &unix.Rlimit{Cur: 1 << 20, Max: limit.Max}, nil))
	s.Exec(`COMMIT`)

	s.relay.WaitLog("TMPDIR")
	for what, text := range map[string]string{
		"the log": s.relay.Log(), "status": answer(s.World, "status", "--json"), "doctor": answer(s.World, "doctor", "--json"),
	} {
		says(t, what, text, "repair_failed", "file too large", "free space")
		if blame := regexp.MustCompile(`postgres_unreachable|end the transactions`).FindString(text); blame != "" {
			t.Errorf("%s says %q", what, blame)
		}
	}

	s.must(unix.Prlimit(s.relay.PID(), unix.RLIMIT_FSIZE, &limit, nil))
	leads(t, s.relay)
	s.WaitCount(events)
	s.loseSlot(0)
	if out := answer(s.World, "status", "--json"); strings.Contains(out, "repair_failed") {
		t.Errorf("the failure outlasts the repair:\n%s", out)
	}
}
