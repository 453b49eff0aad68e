package app

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
)

// relayOnTerminal runs a command whose short answer goes to a pseudoterminal.
func relayOnTerminal(t *testing.T, environ []string, args string) string {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	sandbox.Require(t, err)
	defer screen.Close()
	check(unix.IoctlSetPointerInt(int(screen.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetUint32(int(screen.Fd()), unix.TIOCGPTN)
	check(err)
	terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_WRONLY|unix.O_NOCTTY, 0)
	check(err)
	var stderr bytes.Buffer
	code := Run(sandbox.Patient(t), strings.Fields("relay "+args), terminal, &stderr, environ)
	check(terminal.Close())
	if code != exitOK {
		t.Fatalf("relay %s: exit code %d: %s", args, code, &stderr)
	}
	text, _ := io.ReadAll(screen) // a closed terminal ends with an error
	return strings.ReplaceAll(string(text), "\r\n", "\n")
}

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
