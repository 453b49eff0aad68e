package commands

import (
	"strings"
	"testing"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
)

func TestDeadLettersAreCountedOnATerminal(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := &world{t: t, database: sandbox.Database(t)}
	w.reconnect()
	w.exec(inbox.DDL() + `
		INSERT INTO inbox_dead SELECT 'mail', n, 'S', n, 's', '{}', '', CASE WHEN n > 6 THEN E'no\x1bcolumn\nstack ' ELSE 'no user ' END || n, 1
			FROM generate_series(1, 300) n;
		INSERT INTO inbox_dead VALUES ('post', 'x', 'S', 1, 's', '{}', '', 'closed', 1)`)
	env := []string{"RELAY_INBOX_URL=" + w.database}
	const summary = `consumer mail has 300 dead events:
  294  no\x1bcolumn
    1  no user 1
    1  no user 2
    1  no user 3
    1  no user 4
    2  with other errors

consumer post has 1 dead event:
  1  closed

`
	text := relayOnTerminal(t, env, "inbox dead --limit 1")
	_, next, _ := strings.Cut(text, "next: relay ")
	next, _, _ = strings.Cut(next, "#")
	if !strings.HasPrefix(text, summary) || !strings.Contains(relay(t, env, next).stdout, "a retry of 300 events") {
		t.Errorf("all consumers:\n%s", text)
	}
	if text := relayOnTerminal(t, env, "inbox dead --consumer post"); strings.Contains(text, "mail") || !strings.Contains(text, "--event x") {
		t.Errorf("one consumer:\n%s", text)
	}
	if text := relay(t, env, "inbox dead --limit 1").stdout; !strings.HasPrefix(text, "consumer mail:\n") {
		t.Errorf("a pipe:\n%s", text)
	}
}
