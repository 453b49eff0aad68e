package test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/test/harness"
)

// existingOutbox has an existing table, a role that owns it, and an empty NATS server.
type existingOutbox struct {
	*harness.World
	otherTable
	t    *testing.T
	role string
	env  []string
}

func newExistingOutbox(t *testing.T, o otherTable) *existingOutbox {
	server, err := sandbox.StartNATS(t.Context(), sandbox.NATSConfig{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Close() })
	w := harness.New(t, harness.Config{DDL: []string{}, NoSlot: true, NATSURL: server.URL(), NATSAddr: server.Addr()})
	w.StreamName, o.table = "OUTBOX", cmp.Or(o.table, "outbox")
	n := &existingOutbox{World: w, otherTable: o, t: t, role: sandbox.Name(t)}
	address, err := url.Parse(w.Database)
	if err != nil {
		t.Fatal(err)
	}
	address.User = url.UserPassword(n.role, "secret")
	n.env = []string{"DATABASE_URL=" + address.String(), "NATS_URL=" + server.URL(), "RELAY_SLOT=" + w.Slot}
	w.Exec(fmt.Sprintf(`CREATE ROLE %s LOGIN REPLICATION PASSWORD 'secret'; ALTER DATABASE %s OWNER TO %[1]s;
		ALTER DATABASE %[2]s SET timezone = '%[3]s'; SET timezone = '%[3]s'; SET ROLE %[1]s;
		CREATE TYPE kind AS ENUM ('ORDER'); CREATE TABLE %[4]s %[5]s`, n.role, w.Conn.Config().Database, cmp.Or(o.zone, "UTC"), o.table, o.ddl))
	return n
}

func (n *existingOutbox) id(i int) string {
	if n.number {
		return fmt.Sprint(i)
	}
	return eventID(i)
}

func (n *existingOutbox) write(i int) {
	n.t.Helper()
	values := strings.NewReplacer("$id", "'"+n.id(i)+"'", "$body", fmt.Sprintf(`'{"n": %d}'`, i)).Replace(n.values)
	n.Exec("INSERT INTO " + n.table + " VALUES (" + values + ")")
}

// paste runs a line as a shell splits it.
func (n *existingOutbox) paste(line string, more ...string) (code int, stdout, stderr string) {
	n.t.Helper()
	words, err := exec.CommandContext(n.t.Context(), "sh", "-c", `printf '%s\n' `+line).Output()
	if err != nil {
		n.t.Fatalf("a shell refuses %s: %v", line, err)
	}
	var out, errs bytes.Buffer
	code = app.Run(n.t.Context(), append(strings.Split(strings.TrimSpace(string(words)), "\n"), more...), &out, &errs, n.env)
	return code, out.String(), errs.String()
}

func (n *existingOutbox) expect(want int, line string, more ...string) string {
	n.t.Helper()
	code, stdout, stderr := n.paste(line, more...)
	if code != want {
		n.t.Fatalf("%s: exit %d, want %d\n%s%s", line, code, want, stdout, stderr)
	}
	return stdout + stderr
}

// fixes returns doctor's advice by code.
func (n *existingOutbox) fixes(want int, doctor string) map[finding.Code]string {
	n.t.Helper()
	var report struct{ Checks finding.List }
	if err := json.NewDecoder(strings.NewReader(n.expect(want, doctor, "--json"))).Decode(&report); err != nil {
		n.t.Fatal(err)
	}
	all := map[finding.Code]string{}
	for _, f := range report.Checks {
		all[f.Code] = f.Fix
	}
	return all
}

// deliver runs a relay until it has confirmed all that is committed. Its stop writes the last receipts.
func (n *existingOutbox) deliver() {
	n.t.Helper()
	ctx, stop := context.WithCancel(n.Context())
	var log bytes.Buffer
	done := make(chan int)
	go func() { done <- app.Run(ctx, []string{"relay", "run", "--listen="}, &log, &log, n.env) }()
	defer func() {
		if stop(); <-done != 0 {
			n.t.Fatalf("relay run:\n%s", &log)
		}
		n.WaitSlotFree()
	}()
	n.WaitConfirmed()
}

func (n *existingOutbox) rows() (count int) {
	n.t.Helper()
	if err := n.Conn.QueryRow(n.t.Context(), "SELECT count(*) FROM "+n.table).Scan(&count); err != nil {
		n.t.Fatal(err)
	}
	return count
}

func (n *existingOutbox) setUp() {
	fixes := n.fixes(3, "relay doctor --table "+quote.Shell(n.table))
	if other := fixes[finding.RowsMove]; strings.HasPrefix(other, "relay ") {
		fixes = n.fixes(3, other)
	}
	if _, found := fixes[finding.Code(n.warns)]; !found {
		n.t.Errorf("doctor does not report %s: %q", n.warns, fixes)
	}
	if n.refused != "" {
		says(n.t, "setup", n.expect(1, fixes[finding.SlotMissing]), n.refused)
		n.Exec(fixes[finding.ColumnType])
		n.values = n.after
	}
	says(n.t, "setup", n.expect(0, fixes[finding.SlotMissing]), n.warns, "next: relay run")
	fixes = n.fixes(0, "relay doctor")
	if _, hidden := fixes[finding.RowSecurity]; hidden {
		says(n.t, "status", n.expect(3, "relay status --json --relay="), "BYPASSRLS")
	}
	n.Exec("RESET ROLE")
	bypass, _, _ := strings.Cut(fixes[finding.RowSecurity], "\n") // the first of two ways
	n.Exec(bypass)
	n.Exec("SET ROLE " + n.role)
	n.Exec(fixes[finding.TableUnchecked])
	config := n.Stream().CachedInfo().Config
	config.Duplicates = 100 * time.Millisecond // the least age for retention
	if _, err := n.JS.UpdateStream(n.t.Context(), config); err != nil {
		n.t.Fatal(err)
	}
}

func (n *existingOutbox) prune() {
	want := max(0, n.rows()-3) + n.pinned // the row from before the slot stays, if the program has left it
	if n.kept {
		want = n.rows()
	}
	sandbox.WaitFor(n.t, harness.Limit, "delivered rows are deleted", func() (bool, error) {
		n.expect(0, "relay outbox prune --older-than 100ms")
		return n.rows() == want, nil
	})
}

func (n *existingOutbox) expectEvents(numbers ...int) {
	n.t.Helper()
	all := n.Messages()
	same := slices.EqualFunc(all, numbers, func(m harness.Message, i int) bool {
		headers := map[string]string{}
		for name, values := range m.Header {
			if !strings.HasPrefix(name, "Nats-") && !strings.HasPrefix(name, "Relay-") {
				headers[name] = strings.Join(values, "|")
			}
		}
		return m.ID == n.id(i) && m.Subject == n.subject && m.Body == fmt.Sprintf(`{"n": %d}`, i) && maps.Equal(headers, n.headers)
	})
	if !same {
		n.t.Fatalf("want events %v, the stream has %+v", numbers, all)
	}
}
