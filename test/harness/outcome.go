package harness

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
)

// Answer returns what a command prints, whatever its exit code.
func Answer(w *World, command ...string) string {
	_, stdout, stderr := w.Do(command...)
	return stdout + stderr
}

// Output returns what a command of a version prints. "" is the present version.
func Output(t *testing.T, w *World, version string, command ...string) string {
	t.Helper()
	r := w.StartProgram(version, command...)
	if code := r.Exit(); code != 0 {
		t.Fatalf("%s: exit %d\n%s", strings.Join(command, " "), code, r.Log())
	}
	return r.Log()
}

// Leads waits until a relay holds the slot.
func Leads(t *testing.T, r *Relay) {
	t.Helper()
	sandbox.WaitFor(t, Limit, "relay leads", func() (bool, error) {
		if !r.Running() {
			t.Fatalf("it has ended:\n%s", r.Log())
		}
		return strings.Contains(r.Log(), "msg=leading"), nil
	})
}

// Stopped fails the test unless the relay stops with exit code 0.
func Stopped(t *testing.T, r *Relay) {
	t.Helper()
	if code := r.Terminate(); code != 0 {
		t.Errorf("exit %d", code)
	}
}

// Exits fails the test unless a relay ends with this exit code and says these texts.
func Exits(t *testing.T, relay *Relay, code int, texts ...string) {
	t.Helper()
	if got := relay.Exit(); got != code {
		t.Errorf("exit %d, want %d", got, code)
	}
	Says(t, "the relay", relay.Log(), texts...)
}

// Refuses fails the test unless a new relay refuses to stream: at its first attempt, with this exit code and these
// texts, and with the catalogue left as it is.
func Refuses(t *testing.T, w *World, code int, texts ...string) {
	t.Helper()
	before := Catalogue(t, w.Conn, w.Slot)
	relay := w.Start()
	Exits(t, relay, code, texts...)
	if after := Catalogue(t, w.Conn, w.Slot); after != before {
		t.Errorf("the catalogue was\n%s\nand is\n%s", before, after)
	}
	if strings.Contains(relay.Log(), "trying again") {
		t.Errorf("it has tried again:\n%s", relay.Log())
	}
}

// Catalogue returns the slots and publications of the world's server, without what moves by itself.
func Catalogue(t *testing.T, conn *pgx.Conn, slot string) string {
	t.Helper()
	var text string
	err := conn.QueryRow(t.Context(), `SELECT concat_ws(E'\n',
		(SELECT string_agg(format('slot %s %s %s %s %s %s', slot_name, plugin, slot_type, database, temporary, confirmed_flush_lsn), E'\n' ORDER BY slot_name)
			FROM pg_replication_slots WHERE database = current_database() OR slot_name = $1),
		(SELECT string_agg(format('publication %s %s %s %s %s %s', oid, pubname, pubinsert, pubupdate, pubdelete, puballtables), E'\n' ORDER BY oid)
			FROM pg_publication),
		(SELECT string_agg(format('member %s %s', prpubid, prrelid), E'\n' ORDER BY oid) FROM pg_publication_rel))`, slot).Scan(&text)
	if err != nil {
		t.Fatal(err)
	}
	return text
}
