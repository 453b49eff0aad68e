package delivery

import (
	"regexp"
	"testing"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// rows writes an outbox of its test's own making: good and poisoned events, each in a transaction of its own, and follows
// what has to become of them.
type rows struct {
	t    *testing.T
	w    *harness.World
	n    int
	good []string // ids to be stored, so far
	skip []string // transactions that relays have halted at
}

// id returns a new event id.
func (r *rows) id() string {
	r.n++
	return fixture.EventID(r.n)
}

// put inserts an event that can be stored.
func (r *rows) put(sql string, args ...any) {
	r.t.Helper()
	id := r.id()
	r.w.Exec(sql, append([]any{id}, args...)...)
	r.good = append(r.good, id)
}

// flags returns the flags of a relay that leaves out all poisoned events so far.
func (r *rows) flags() []string {
	var flags []string
	for _, position := range r.skip {
		flags = append(flags, "--skip-event="+position)
	}
	return flags
}

// halt runs a relay that has to stop at the event of that id: without waiting for the drain timeout, with exit code 4,
// the reason, the limit, and the line to type. What comes before it is stored and confirmed, it and what comes after it
// is not. The next relay gets that line.
func (r *rows) halt(id string, texts ...string) {
	r.t.Helper()
	relay := r.w.Start(append(r.flags(), "--log-level=info", "--drain-timeout=1h")...)
	r.halted(relay, id, texts...)
}

func (r *rows) halted(relay *harness.Relay, id string, texts ...string) {
	t, w := r.t, r.w
	t.Helper()
	harness.Exits(t, relay, 4, append(texts, `halted at event id="`+id+`"`, "it can never be stored")...)
	w.ExpectIDs(r.good)
	line := regexp.MustCompile(`relay run --skip-event '([^']+)'`).FindStringSubmatch(relay.Log())
	if line == nil {
		t.Fatalf("no line to type:\n%s", relay.Log())
	}
	if _, err := outbox.ParseTransaction(line[1]); err != nil {
		t.Errorf("the line to type names no transaction: %v\n%s", err, relay.Log())
	}
	at := regexp.MustCompile(`position \\*"([^"\\]+)`).FindStringSubmatch(relay.Log())
	if at == nil {
		t.Fatalf("the position is missing:\n%s", relay.Log())
	}
	_, position, err := outbox.ParsePosition(at[1])
	if err != nil {
		t.Fatal(err)
	}
	confirmed := w.ConfirmedLSN()
	if confirmed > position.CommitLSN {
		t.Errorf("%s is confirmed, the event at %s is not stored", confirmed, position.CommitLSN)
	}
	if n := len(r.good); n > 0 && confirmed <= committed(t, w, r.good[n-1]) {
		t.Errorf("%s is confirmed, the event before the poisoned one is not", confirmed)
	}
	if n := harness.Lines(relay.Log()); n > 40 {
		t.Errorf("%d lines until it stopped:\n%s", n, relay.Log())
	}
	r.skip = append(r.skip, line[1])
}

// rest runs a relay that leaves out all that was halted at, and fails the test unless it stores everything else.
func (r *rows) rest() {
	t, w := r.t, r.w
	t.Helper()
	relay := w.Start(r.flags()...)
	w.ExpectIDs(r.good)
	w.WaitConfirmed()
	harness.Stopped(t, relay)
	w.ExpectIDs(r.good)
	if n := len(r.skip); n > 0 && harness.Lines(relay.Log(), "level=ERROR", "event skipped as told") == 0 {
		t.Error("no error tells that an event was skipped")
	}
}

func textOutbox() []string {
	return []string{`CREATE TABLE outbox (id uuid, topic text, payload text)`}
}
