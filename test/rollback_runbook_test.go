package test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// The runbook's two blocks lead from tail's output to the events that a service has handled. Only those are undone.
func TestRunbookFindsTheHandledEventsOfARollback(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, program := range []string{"jq", "psql"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip(err)
		}
	}
	s := newScene(t, harness.Config{})
	s.serveUntilTheEnd(func(_ context.Context, _ pgx.Tx, m inbox.Message) error {
		if m.ID == eventID(1) {
			return nil
		}
		return inbox.ErrPermanent
	})
	s.deliver(3)
	s.awaitAcks()
	s.must(inbox.Discard(t.Context(), s.Conn, "shipping", eventID(3)))
	s.publishOthers(1)

	dir := t.TempDir()
	tail := "relay tail --json --since 1 --until 4 --stream " + s.StreamName + " --slot " + s.Slot
	s.must(os.WriteFile(filepath.Join(dir, "rolled-back.json"), []byte(s.pasteTail(tail)), 0o600))
	_, steps, _ := strings.Cut(manualPage(t, "runbook.md"), "### Events rolled back")
	steps, _, _ = strings.Cut(strings.ReplaceAll(steps, "\n     ", "\n"), "\n### ")
	script := "export CONSUMER_DATABASE_URL='" + s.Database + "'\n"
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(steps, -1) {
		script += block[1]
	}
	states := regexp.MustCompile(`(?m)^ (\S+) +\| ([\w ]+)$`).FindAllString(execute(t, dir, "sh", "-ec", script), -1)
	want := []string{" " + eventID(1) + " | handled", " " + eventID(2) + " | dead", " " + eventID(3) + " | discarded"}
	if !slices.Equal(states, want) {
		t.Errorf("the states are %q, want %q", states, want)
	}
}
