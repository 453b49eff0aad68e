package environment

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// deleter is an application that deletes each row in the transaction that inserts it, so only the slot has its events.
type deleter struct {
	*fixture.Scene
	idColumn string
	ids      []string // of its events
}

// newDeleter returns the application of an outbox with the given type of ids, and without a running relay.
func newDeleter(t *testing.T, idType string) *deleter {
	t.Helper()
	table := `CREATE TABLE outbox (id ` + idType + ` PRIMARY KEY, topic text, payload jsonb, customer text)`
	return &deleter{Scene: fixture.NewScene(t, harness.Config{DDL: []string{table}}), idColumn: "id"}
}

const randomUUIDs = "uuid DEFAULT gen_random_uuid()"

// write commits three events. The body of each is its number.
func (d *deleter) write(table string) {
	for range 3 {
		var id string
		d.Exec(`BEGIN`)
		insert := `INSERT INTO ` + table + ` VALUES (DEFAULT, 'a', to_jsonb($1::int), 'c') RETURNING ` + d.idColumn + `::text`
		d.Must(d.Conn.QueryRow(d.T.Context(), insert, len(d.ids)).Scan(&id))
		d.Exec(`DELETE FROM ` + table)
		d.Exec(`COMMIT`)
		d.ids = append(d.ids, id)
	}
}

// expectAll checks that the stream has each event once and in order, and that relay finds nothing wrong.
func (d *deleter) expectAll() {
	d.T.Helper()
	d.ExpectIDs(d.ids)
	for i, m := range d.Messages() {
		if m.Body != fmt.Sprint(i) {
			d.T.Errorf("event %d has the body %q", i, m.Body)
		}
	}
	d.WaitRecorded()
	d.MustDo("verify")
	d.MustDo("status")
}

// halts returns the output of a relay that exits because of its table.
func (d *deleter) halts(relay *harness.Relay, texts ...string) string {
	d.T.Helper()
	harness.Exits(d.T, relay, 6, texts...)
	d.Stop()
	return relay.Log()
}

// printedFlags returns the flags of the first command in an output that begins with "relay " and the given name.
func printedFlags(t *testing.T, output, command string) []string {
	t.Helper()
	for line := range strings.Lines(output) {
		line = strings.TrimPrefix(strings.TrimSpace(line), "try: ")
		if calls := human.Invocations(line); calls != nil && calls[0].Is(command) {
			words := harness.Execute(t, ".", "sh", "-c", `printf '%s\n' `+fixture.WithoutPlaceholder(line))
			return strings.Fields(words)[2:]
		}
	}
	t.Fatalf("no relay %s is printed:\n%s", command, output)
	return nil
}

// flagsFrom returns the flags of the relay run that a command prints.
func (d *deleter) flagsFrom(command string) []string {
	d.T.Helper()
	_, out, errs := d.Do(command)
	return printedFlags(d.T, out+errs, "run")
}

// The leader meets the first row under the new name. The printed --column replaces all stored ones, so it repeats them.
func TestAdviceForARenamedColumn(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	d := newDeleter(t, randomUUIDs)
	d.write("outbox")
	d.Run("--column=aggregate_id=customer")
	for _, step := range []struct{ rename, id string }{{"payload TO body", "id"}, {"id TO event_id", "event_id"}} {
		d.Exec(`ALTER TABLE outbox RENAME ` + step.rename)
		d.idColumn = step.id
		d.write("outbox")
		flags := printedFlags(t, d.halts(d.Relay, "whose rows are deleted"), "run")
		for _, command := range []string{"status", "doctor", "repair"} {
			if got := d.flagsFrom(command); !slices.Equal(mappings(got), mappings(flags)) {
				t.Errorf("%s prints %q, and run %q", command, got, flags)
			}
		}
		d.Run(flags...)
		d.expectAll()
	}
	for i, m := range d.Messages() {
		if got := m.Header["Relay-Aggregate-Id"]; !slices.Equal(got, []string{"c"}) {
			t.Errorf("event %d has the aggregate %q", i, got)
		}
	}
}

// mappings returns the values of --column.
func mappings(flags []string) (values []string) {
	for i, flag := range flags {
		if flag == "--column" {
			values = append(values, flags[i+1])
		}
	}
	return values
}

// The slot has rows under both names of the column, because no relay ran at the rename.
func TestAdviceForRowsUnderTwoNamesOfAColumn(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	d := newDeleter(t, randomUUIDs)
	d.write("outbox")
	d.Run("--column=aggregate_id=customer")
	d.Stop()
	d.write("outbox")
	d.Exec(`ALTER TABLE outbox RENAME payload TO body`)
	d.write("outbox")
	flags := printedFlags(t, d.halts(d.Start()), "run")
	d.halts(d.Start(flags...), "has only id, topic, payload, customer", "these steps lose no event", "still in the table")

	d.Exec(`ALTER TABLE outbox RENAME body TO payload`)
	d.halts(d.Start(d.flagsFrom("status")...), "has only id, topic, body, customer")
	d.Exec(`ALTER TABLE outbox RENAME payload TO body`)
	d.write("outbox")
	d.Run(d.flagsFrom("status")...)
	d.expectAll()
}

// rollBackRename leaves pending events under a name that no setup has stored, and returns what relay then prints.
func (d *deleter) rollBackRename(texts ...string) string {
	d.write("outbox")
	d.Run()
	d.Stop()
	d.Exec(`ALTER TABLE outbox RENAME TO events`)
	d.write("events")
	d.Exec(`ALTER TABLE events RENAME TO outbox`)
	d.write("outbox")
	return d.halts(d.Start(), texts...)
}

func TestAdviceForARolledBackRename(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	d := newDeleter(t, randomUUIDs)
	printed := d.rollBackRename("if they are copies", "still in the table")
	d.Run(printedFlags(t, printed, "run")...)
	d.Stop()
	d.MustDo(append([]string{"setup"}, printedFlags(t, printed, "setup")...)...)
	d.write("outbox")
	d.Run()
	d.expectAll()
}

// The steps of tables.md for a table that cannot be listed under two names.
func TestAdviceForARolledBackRenameWithSerialIDs(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	d := newDeleter(t, "bigserial")
	printed := d.rollBackRename("tables.md#rename-a-table", "if they are copies")
	if strings.Contains(printed, "--table public.events") {
		t.Errorf("relay advises both names, which it refuses:\n%s", printed)
	}
	for _, step := range []struct{ from, to string }{{"outbox", "events"}, {"events", "outbox"}} {
		d.Exec(`ALTER TABLE ` + step.from + ` RENAME TO ` + step.to)
		d.Table = "public." + step.to
		d.MustDo("setup", "--change-setup")
	}
	d.Run()
	d.expectAll()
}

// In each case the table with the copies is the first one that the slot's record has under some name. That must not
// make its earlier rows events: the first of them are a polling job's history, which no consumer has recorded.
func TestCopiesUnderANewNameAreNotPublished(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, c := range map[string]struct {
		table string // the value of --table
		swap  func(*fixture.Scene)
	}{
		"the former table is released": {"public.outbox", func(s *fixture.Scene) {
			s.Exec(`ALTER TABLE outbox RENAME TO outbox_old; ALTER TABLE copied RENAME TO outbox`)
			s.Do("setup") // it records the table, and may ask for a repair
			s.MustDo("slot", "release", "--relation", s.Text(`'outbox_old'::regclass::oid`))
		}},
		"the copy takes a new name": {"public.outbox", func(s *fixture.Scene) {
			s.Exec(`DROP TABLE outbox; ALTER TABLE copied RENAME TO events`)
			s.Table = "public.events"
			s.Do("setup", "--change-setup")
		}},
		"a tenant is moved": {"*.outbox", func(s *fixture.Scene) {
			s.Exec(`CREATE SCHEMA acme; ALTER TABLE copied SET SCHEMA acme; ALTER TABLE acme.copied RENAME TO outbox`)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := fixture.NewScene(t, harness.Config{NoSlot: true})
			s.Table = c.table
			s.Exec(`CREATE PUBLICATION ` + s.Publication + ` FOR ALL TABLES WITH (publish = 'insert')`)
			s.Write(5)
			s.MustDo("slot", "create")
			s.Deliver(3)
			s.Stop()
			s.Exec(`CREATE TABLE copied (LIKE outbox INCLUDING ALL); INSERT INTO copied TABLE outbox`)
			c.swap(s)

			harness.Exits(t, s.Start(), 6, "it got rows while its name was public.copied", "if they are copies")
			if got := s.IDs(); !slices.Equal(got, fixture.EventIDs(6, 8)) {
				t.Errorf("the stream has %q", got)
			}
		})
	}
}
