package commands

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
)

const securityPage = "../../docs/security.md"

// TestRights runs the table of docs/security.md: the rights of a row are enough for its commands, and where one is
// missing a command names that one. NATS wants TLS first, and answers come below a prefix of the relay's own.
func TestRights(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	page, err := os.ReadFile(securityPage)
	if err != nil {
		t.Fatal(err)
	}
	quoted := func(cell string) (all []string) {
		for _, m := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(cell, -1) {
			all = append(all, m[1])
		}
		return all
	}
	rows := 0
	for line := range strings.Lines(string(page)) {
		cells := strings.Split(line, "|")
		if len(cells) != 5 || !strings.HasPrefix(cells[1], " `") {
			continue
		}
		rows++
		t.Run(strings.Trim(cells[1], " "), func(t *testing.T) {
			t.Parallel()
			w := newRestricted(t, quoted(cells[1]), quoted(cells[2]), quoted(cells[3]))
			for _, u := range sandbox.Scale(w.users[1:2], w.users[1:]) { // a missing NATS permission costs a timeout
				unusedAckFormat := strings.HasPrefix(u.lacks, "$JS.ACK.*.*.") // a server uses one of the two formats
				if !unusedAckFormat {
					w.lacks(u)
				}
			}
			if w.commands[0] == "relay verify" { // it exits with 0 only after the repair
				slices.Reverse(w.commands)
			}
			for _, command := range w.commands {
				w.enough(command)
			}
		})
	}
	if rows < 6 {
		t.Errorf("%d rows were found: is the search broken?", rows)
	}
}

// enough runs a command of the row with all its rights. What goes on and on does so beside the others.
func (w *restricted) enough(command string) {
	w.Helper()
	log, ended, stop := w.start(command, w.users[0])
	var works func() (bool, error)
	switch command {
	case "relay run":
		w.sql(`INSERT INTO outbox (id, topic, payload) VALUES (gen_random_uuid(), 'x', '{}')`)
		works = func() (bool, error) {
			return w.relay("status").code == exitOK && strings.Contains(w.relay("tail --no-follow").stdout, "outbox.x"), nil
		}
	case "inbox.Run":
		works = func() (bool, error) {
			info, err := w.consumer.Info(w.Context())
			return err == nil && info.AckFloor.Stream == 1, err
		}
	default:
		<-ended
		if code := stop(); code != exitOK {
			w.Errorf("%s, with all its rights: exit code %d\n%s", command, code, log)
		}
		return
	}
	sandbox.WaitFor(w, 30*time.Second, command+" works", works)
	if strings.Contains(strings.ToLower(log.String()), "permission") {
		w.Errorf("%s, with all its rights:\n%s", command, log)
	}
}

// lacks runs the commands of the row as a user that lacks a right, until one of them names it.
func (w *restricted) lacks(u restrictedUser) {
	w.Helper()
	names := regexp.MustCompile(`(?i)publish to \\*"?` + regexp.QuoteMeta(strings.TrimSuffix(u.lacks, ">")))
	if privilege, objects, of := strings.Cut(u.lacks, " ON "); of {
		first, _, _ := strings.Cut(strings.TrimPrefix(objects, "SCHEMA "), ",")
		names = regexp.MustCompile(`GRANT ` + privilege + ` ON|permission denied for .*` + first)
	} else if u.lacks == "REPLICATION" {
		names = regexp.MustCompile(u.lacks)
	}
	said := ""
	for _, command := range slices.Backward(w.commands) { // what ends by itself first
		if command == "relay run" {
			w.sql(`INSERT INTO outbox (id, topic, payload) VALUES (gen_random_uuid(), 'x', '{}')`)
		}
		log, ended, stop := w.start(command, u)
		deadline := time.After(sandbox.Stretch(15 * time.Second))
		for tick := time.NewTicker(20 * time.Millisecond); ; {
			select {
			case <-tick.C:
				if !names.MatchString(log.String()) {
					continue
				}
			case <-ended:
			case <-deadline:
			}
			tick.Stop()
			break
		}
		stop()
		w.undo()
		if names.MatchString(log.String()) {
			return
		}
		said += command + ":\n" + log.String()
	}
	w.Errorf("without %s nothing names it:\n%s", u.lacks, said)
}

// undo takes back what a command that makes something has made.
func (w *restricted) undo() {
	w.Helper()
	switch w.commands[0] {
	case "relay slot create", "relay verify":
		execWhenReleased(w.T, w.db, `SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = '`+w.name+`'`)
	case "relay outbox create":
		w.sql(`DROP TABLE IF EXISTS outbox`)
	}
}
