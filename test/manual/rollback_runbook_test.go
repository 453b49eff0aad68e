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
	script := "export CONSUMER_DATABASE_URL='" + s.Database + "'\n"
	script += reference.BlockWith(t, steps, "> rolled-back.ids") + "\n"
	// An editor saves the list with a byte order mark, blanks, CRLF and empty lines.
	script += `ids=$(cat rolled-back.ids); { printf '\357\273\277'; printf '%s \r\n\r\n\t' $ids; } > rolled-back.ids` + "\n"
	script += reference.BlockWith(t, steps, "psql")
	states := regexp.MustCompile(`(?m)^ (\S+) +\| ([\w ]+)$`).FindAllString(harness.Execute(t, dir, "sh", "-ec", script), -1)
	want := []string{" " + fixture.EventID(1) + " | handled", " " + fixture.EventID(2) + " | dead", " " + fixture.EventID(3) + " | discarded"}
	if !slices.Equal(states, want) {
		t.Errorf("the states are %q, want %q", states, want)
	}
}

// The list for a reissued key has its live events, and neither its rolled-back ones nor those of a similar key.
func TestRunbookListsTheLiveEventsOfAReissuedKey(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	if _, err := exec.LookPath("jq"); err != nil {
		t.Skip(err)
	}
	s := fixture.NewScene(t, harness.Config{})
	for i, key := range []any{"order-7", "order-7", "order-70", nil, "order-7"} {
		s.Exec(`INSERT INTO outbox (id, aggregate_id, topic, payload) VALUES ($1, $2, 'a', '{}')`, fixture.EventID(i), key)
	}
	s.Run()
	dir := t.TempDir()
	tail, filter, _ := strings.Cut(reference.BlockWith(t, reference.ManualPage(t, "runbook.md"), "reissued.keys"), "|")
	tail = strings.NewReplacer("${SLOT:?}", s.Slot, "${STREAM:?}", s.StreamName, "${SINCE:?}", "1", "${SUBJECTS:?}", ">").Replace(tail)
	for name, text := range map[string]string{
		"events":          s.PasteTail(tail),
		"reissued.keys":   "\ufefforder-7 \r\n\r\n",
		"rolled-back.ids": "\ufeff " + fixture.EventID(0) + "\t\r\n",
	} {
		s.Must(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	listed := harness.Execute(t, dir, "sh", "-ec", "cat events |"+filter+"; cat again.ids")
	if want := []string{fixture.EventID(1), fixture.EventID(4)}; !slices.Equal(strings.Fields(listed), want) {
		t.Errorf("again.ids has %q, want %q", listed, want)
	}
}
