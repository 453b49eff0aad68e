package commands

import (
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
)

// printed returns the first command of an output that begins with these words, up to the end of its line or of the
// log's quoted value.
func printed(t *testing.T, got result, words string) string {
	t.Helper()
	output := got.stdout + got.stderr
	command := regexp.MustCompile(`(?m)(?:try: |next: |fix="|^ +)(` + regexp.QuoteMeta(words) + `[^"\n]*)`)
	found := command.FindStringSubmatch(output)
	if found == nil {
		t.Fatalf("no command begins with %q:\n%s", words, output)
	}
	return found[1]
}

// shellArguments returns what a shell passes to relay for a line.
func shellArguments(t *testing.T, line string) []string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "sh", "-c", `relay() { printf '%s\0' "$@"; }; `+line).Output()
	if err != nil {
		t.Fatalf("a shell refuses %s: %v", line, err)
	}
	return strings.Split(strings.TrimSuffix(string(out), "\x00"), "\x00")
}

// paste runs a printed line, and fails the test unless it succeeds.
func paste(t *testing.T, environ []string, line string) result {
	t.Helper()
	got := relay(t, environ, "", shellArguments(t, line)...)
	if got.code != exitOK {
		t.Fatalf("%s: %+v", line, got)
	}
	return got
}

// newBareWorld returns a world in which nothing is set up yet. Its variables name the servers, the slot and the stream.
func newBareWorld(t *testing.T, database, nats string) *world {
	t.Helper()
	name := sandbox.Name(t)
	w := &world{t: t, slot: name, stream: strings.ToUpper(name), database: database}
	w.env = []string{
		"DATABASE_URL=" + database, "NATS_URL=" + nats, "RELAY_SLOT=" + w.slot, "RELAY_STREAM=" + w.stream,
		"RELAY_SUBJECT=" + name + ".{topic}", "RELAY_RELAY=", "RELAY_LISTEN=",
	}
	w.reconnect()
	return w
}

// without returns the world's environment without some variables.
func (w *world) without(names ...string) []string {
	return slices.DeleteFunc(slices.Clone(w.env), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return slices.Contains(names, name)
	})
}

// script runs printed SQL as psql does.
func (w *world) script(sql string) {
	w.t.Helper()
	w.exec(sql, pgx.QueryExecModeSimpleProtocol)
}

// deliver runs a relay until the stream has one more event, with this topic.
func (w *world) deliver(topic string) {
	w.t.Helper()
	w.exec("INSERT INTO outbox (topic, payload) VALUES ($1, '{}')", topic)
	relaying, _ := w.startRelay()
	follower := w.start("tail")
	follower.waitFor(w.t, follower.out, "."+topic)
	follower.stop()
	if code := relaying.stop(); code != exitOK {
		w.t.Fatalf("exit %d: %s", code, relaying.log)
	}
}
