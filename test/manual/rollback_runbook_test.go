package manual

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
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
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
	s := fixture.NewScene(t, harness.Config{})
	s.ServeUntilTheEnd(func(_ context.Context, _ pgx.Tx, m inbox.Message) error {
		if m.ID == fixture.EventID(1) {
			return nil
		}
		return inbox.ErrPermanent
	})
	s.Deliver(3)
	s.AwaitAcks()
	s.Must(inbox.Discard(t.Context(), s.Conn, "shipping", fixture.EventID(3)))
	s.PublishOthers(1)

	dir := t.TempDir()
	tail := "relay tail --json --since 1 --until 4 --stream " + s.StreamName + " --slot " + s.Slot
	s.Must(os.WriteFile(filepath.Join(dir, "rolled-back.json"), []byte(s.PasteTail(tail)), 0o600))
	_, steps, _ := strings.Cut(reference.ManualPage(t, "runbook.md"), "### Events rolled back")
	steps, _, _ = strings.Cut(strings.ReplaceAll(steps, "\n     ", "\n"), "\n### ")
	script := "export CONSUMER_DATABASE_URL='" + s.Database + "'\n"
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(steps, -1) {
		script += block[1]
	}
	states := regexp.MustCompile(`(?m)^ (\S+) +\| ([\w ]+)$`).FindAllString(harness.Execute(t, dir, "sh", "-ec", script), -1)
	want := []string{" " + fixture.EventID(1) + " | handled", " " + fixture.EventID(2) + " | dead", " " + fixture.EventID(3) + " | discarded"}
	if !slices.Equal(states, want) {
		t.Errorf("the states are %q, want %q", states, want)
	}
}
