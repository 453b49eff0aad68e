package environment

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// expectAdvice checks that a relay's log, status and doctor give one command, and no advice on a column or a repair.
func expectAdvice(t *testing.T, w *harness.World, relay *harness.Relay, command string) {
	t.Helper()
	harness.Exits(t, relay, 6)
	w.WaitSlotFree()
	outputs := map[string]string{"the log": relay.Log()}
	for _, name := range []string{"status", "doctor"} {
		code, out, _ := w.Do(name, "--json")
		if code == 0 {
			t.Errorf("%s exits with 0", name)
		}
		outputs[name] = out
	}
	for name, output := range outputs {
		harness.Says(t, name, output, command)
		for _, wrong := range []string{"old name back", "relay repair", "slot release", "throws them away"} {
			if strings.Contains(output, wrong) {
				t.Errorf("%s says %q:\n%s", name, wrong, output)
			}
		}
	}
}

// The steps of tables.md, under writes and with two relays. The writer's function follows the table by its OID.
func TestRenameUnderWrites(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, statement := range map[string]string{
		"public.events_outbox": `ALTER TABLE outbox RENAME TO events_outbox`,
		"shop.outbox":          `CREATE SCHEMA shop; ALTER TABLE outbox SET SCHEMA shop`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := fixture.NewScene(t, harness.Config{})
			s.Exec(`CREATE VIEW writable AS TABLE outbox`)
			s.Deliver(5)
			standby := s.Start()
			var written atomic.Int64
			written.Store(5)
			writer := harness.Connect(t, s.World)
			stopWriting := fixture.Repeat(5*time.Millisecond, func() {
				const insert = `INSERT INTO writable (id, topic, payload) VALUES ($1, 'a', '{}')`
				if _, err := writer.Exec(t.Context(), insert, fixture.EventID(int(written.Add(1)))); err != nil {
					t.Error(err)
				}
			})
			defer stopWriting()
			s.WaitCount(20)

			s.Exec(statement)
			command := fmt.Sprintf("relay setup --slot %s --publication %s --table %s --change-setup", s.Slot, s.Publication, name)
			harness.Exits(t, standby, 6, command)
			expectAdvice(t, s.World, s.Relay, command)

			s.Table = name
			if out := s.MustDo("setup", "--change-setup"); strings.Contains(out, "does not deliver") || strings.Contains(out, "joins") {
				t.Errorf("setup takes the table for a new one:\n%s", out)
			}
			relays := []*harness.Relay{s.Start(), s.Start()}
			s.WaitCount(int(written.Load()) + 5)
			stopWriting()
			s.ExpectIDs(fixture.EventIDs(1, int(written.Load())))
			s.WaitRecorded()
			s.MustDo("verify")
			s.MustDo("status")
			for _, relay := range relays {
				harness.Stopped(t, relay)
			}
		})
	}
}

// A deployment renames the table while the slot has rows under both names, and nobody runs setup. Then it is rolled back.
func TestPendingRowsUnderAFormerName(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{})
	subject := "--subject=" + s.Subject("{table}.{topic}")
	s.Deliver(2, subject)
	former := "outbox"
	for _, name := range []string{"events", "outbox"} {
		s.Stop()
		delivered := s.Written
		s.WriteTo(former, "a", 2)
		s.Exec(`ALTER TABLE ` + former + ` RENAME TO ` + name)
		s.WriteTo(name, "a", 2)
		expectAdvice(t, s.World, s.Start(subject), "--table public."+name+" --change-setup")

		s.Table = "public." + name
		_, out, _ := s.Do("verify", subject)
		harness.Says(t, "verify", out, " 4  pending")
		s.Run(subject)
		s.ExpectIDs(fixture.EventIDs(1, s.Written))
		for _, m := range s.Messages()[delivered:] {
			if want := s.Subject(name + ".a"); m.Subject != want {
				t.Errorf("the subject is %s, want %s", m.Subject, want)
			}
		}
		s.WaitRecorded()
		former = name
	}
}

// A supervisor repeats setup at each deployment, also at one that has renamed the table and not the setting.
func TestSetupUnderAFormerNameLosesNothing(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{})
	s.Deliver(3)
	s.Stop()
	s.Write(2)
	s.Exec(`ALTER TABLE outbox RENAME TO events`)
	s.WriteTo("events", "a", 2)

	s.MustDo("setup")
	s.Write(1) // by a writer that has not followed
	harness.Exits(t, s.Start(), 6, "also serves public.events", "--table public.outbox --table public.events")

	s.MustDo("setup", "--table=public.events", "--change-setup")
	s.Run("--table=public.events")
	s.ExpectIDs(fixture.EventIDs(1, 8))
	s.WaitRecorded()
	s.MustDo("verify", "--table=public.events")
}

// The steps of tables.md after a job has created a table under the former name, while events are pending under both
// names. A table with serial ids cannot share a relay with the new one.
func TestDropTheTableUnderAFormerName(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const uuids = "uuid DEFAULT gen_random_uuid()"
	for name, c := range map[string]struct{ job, id string }{
		"setup":         {"setup", uuids},
		"serial ids":    {"setup", "bigserial"},
		"outbox create": {"outbox create", uuids},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			table := `CREATE TABLE outbox (id ` + c.id + ` PRIMARY KEY, topic text, payload jsonb)`
			s := fixture.NewScene(t, harness.Config{DDL: []string{table}})
			s.Exec(`INSERT INTO outbox (topic, payload) VALUES ('a', '1')`)
			s.Exec(`ALTER TABLE outbox RENAME TO events`)
			s.Exec(`INSERT INTO events (topic, payload) VALUES ('a', '2')`)
			_, _, warning := s.Do(strings.Fields(c.job)...)

			s.Table = "public.events"
			s.MustDo("setup", "--change-setup")
			if c.job == "setup" { // only setup warns, and publishes its table
				harness.Says(t, "setup", warning, "then drop the new public.outbox", s.Publication+" --table public.events --change-setup")
				relay := s.Start()
				harness.Exits(t, relay, 6, "also serves public.outbox", "drop public.outbox if the application has never used it")
				if strings.Contains(relay.Log(), "slot release") {
					t.Errorf("relay offers to release the name of pending events:\n%s", relay.Log())
				}
			}
			s.Exec(`DROP TABLE outbox`)
			s.Run()
			s.ExpectIDs(strings.Fields(s.Text(`SELECT string_agg(id::text, ' ' ORDER BY payload) FROM events`)))
			s.WaitRecorded()
			s.MustDo("verify")
			s.MustDo("status")
		})
	}
}

// Setup cannot create a table with a team's own columns, so only the new name helps.
func TestSetupUnderTheFormerNameOfAnOwnTable(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{
		DDL:   []string{`CREATE TABLE outbox (id uuid PRIMARY KEY, topic text, body jsonb)`},
		Flags: []string{"--column=payload=body"},
	})
	s.Exec(`INSERT INTO outbox VALUES ($1, 'a', '{}')`, fixture.EventID(1))
	s.Exec(`ALTER TABLE outbox RENAME TO events`)
	code, _, refusal := s.Do("setup")
	if code != 1 {
		t.Errorf("setup exits with %d:\n%s", code, refusal)
	}
	harness.Says(t, "setup", refusal, "creates no tables with other columns", s.Publication+" --table public.events --change-setup")

	s.Table = "public.events"
	s.MustDo("setup", "--change-setup")
	s.Run()
	s.ExpectIDs(fixture.EventIDs(1, 1))
}

// A view has the former name, for the writers that still use it. So setup refuses, and gives the new name.
func TestSetupBesideAViewOfTheFormerName(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{})
	s.Deliver(1)
	s.Stop()
	s.Exec(`ALTER TABLE outbox RENAME TO events; CREATE VIEW outbox AS TABLE events`)
	code, _, refusal := s.Do("setup")
	if code != 1 || strings.Contains(refusal, "empty table") {
		t.Errorf("setup exits with %d:\n%s", code, refusal)
	}
	harness.Says(t, "setup", refusal, "was renamed to public.events", s.Publication+" --table public.events --change-setup")
}

// A job sets the table aside, and lets setup create the next one. Later the team renames the new one, too, and the
// record then has two tables under the former name.
func TestTableSetAsideOnPurpose(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{})
	s.Deliver(3)
	s.Stop()
	s.Write(2)
	s.Exec(`ALTER TABLE outbox RENAME TO outbox_old`)
	s.MustDo("setup")
	s.Deliver(1)
	s.ExpectIDs(fixture.EventIDs(1, 6))
	s.WaitRecorded()
	s.MustDo("status")
	s.Stop()

	s.Exec(`ALTER TABLE outbox RENAME TO events`)
	s.WriteTo("events", "a", 2)
	for _, command := range []string{"status", "doctor"} {
		_, out, errs := s.Do(command, "--json")
		harness.Says(t, command, out+errs, "was renamed to one of public.outbox_old, public.events", "--table NEW_NAME --change-setup")
	}
	s.Table = "public.events"
	s.MustDo("setup", "--change-setup")
	oid := s.Text(`SELECT 'outbox_old'::regclass::oid::text`)
	harness.Exits(t, s.Start(), 6, "also serves public.outbox_old", "relay slot release --relation "+oid)
	s.MustDo("slot", "release", "--relation", oid)
	s.Run()
	s.ExpectIDs(fixture.EventIDs(1, 8))
	s.WaitRecorded()
	s.MustDo("verify")
}

// The table is the same under its new name, so the rows that it has missed are not taken for pre-existing ones.
func TestRenameHidesNoMissingRow(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, miss := range map[string]func(*fixture.Scene){
		"lost slot":   func(s *fixture.Scene) { s.LoseSlot(4) },
		"unpublished": func(s *fixture.Scene) { s.Stop(); s.WriteUnpublished(4) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := fixture.NewScene(t, harness.Config{})
			s.Deliver(3)
			miss(s)
			s.Exec(`ALTER TABLE outbox RENAME TO events`)
			s.Table = "public.events"
			s.Do("setup", "--change-setup") // it refuses to replace a lost slot
			if _, out, _ := s.Do("status"); !strings.Contains(out, "relay repair") {
				t.Errorf("status does not ask for a repair:\n%s", out)
			}
			s.Repairs(4, "--change-setup")
			s.ExpectIDs(fixture.EventIDs(1, 7))
		})
	}
}

// With a publication of all tables, the slot has the copies, under the name that their table had before the swap.
func TestCopiedAndSwappedTablePublishesNothingAgain(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{NoSlot: true})
	s.Exec(`CREATE PUBLICATION ` + s.Publication + ` FOR ALL TABLES WITH (publish = 'insert')`)
	s.Write(5) // pre-existing
	s.MustDo("slot", "create")
	s.Deliver(3)
	s.Stop()
	s.Exec(`CREATE TABLE copied (LIKE outbox INCLUDING ALL); INSERT INTO copied TABLE outbox`)
	s.Exec(`DROP TABLE outbox; ALTER TABLE copied RENAME TO outbox`)
	s.Write(2)

	const cause = "it got rows while its name was public.copied"
	harness.Exits(t, s.Start(), 6, cause, "relay repair")
	s.WaitSlotFree()
	for _, command := range []string{"status", "doctor"} {
		_, out, _ := s.Do(command, "--json")
		harness.Says(t, command, out, cause, "relay repair")
	}
	if got := s.IDs(); !slices.Equal(got, fixture.EventIDs(6, 8)) {
		t.Fatalf("the stream has %q", got)
	}

	s.MustDo("repair", "--yes")
	s.Deliver(1)
	s.ExpectIDs(fixture.EventIDs(6, 11))
}

// Beside a stranger in the publication, a pattern reports its recorded tables that are gone, unless they have new names.
func TestRenameOfATableThatAPatternMatched(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := tenants(t, []string{"orders", "billing"}, "*.outbox")
	w.Exec(`CREATE TABLE stranger (n int); ALTER PUBLICATION ` + w.Publication + ` ADD TABLE stranger`)
	write(w, "billing", 1)
	w.Exec(`ALTER TABLE billing.outbox RENAME TO events`)
	write(w, "orders", 2)
	harness.Exits(t, w.Start(), 6, "--table '*.outbox' --table billing.events --change-setup")

	w.MustDo("setup", "--table=billing.events", "--change-setup")
	relay := w.Start("--table=billing.events")
	w.ExpectIDs(fixture.EventIDs(1, 2))
	harness.Stopped(t, relay)
}
