package manual

import (
	"regexp"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// The stream has events that were committed after the backup, or after the recovery target.
func TestProcedureRestoreBackup(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	// Each case takes its backup, and returns the restore.
	for name, backUp := range map[string]func(*production) func(){
		"a base backup": func(p *production) func() {
			p.withoutWriters(p.pg.Backup)
			return func() { p.must(p.pg.Restore(p.t.Context())) }
		},
		"a snapshot with the slot": func(p *production) func() {
			p.withoutWriters(p.pg.CopyDisk)
			return func() { p.must(p.pg.Restore(p.t.Context())) }
		},
		"a point in time": func(p *production) func() {
			p.withoutWriters(p.pg.Backup)
			p.more(20)
			p.exec("SELECT pg_create_restore_point('before the mistake')")
			return func() { p.must(p.pg.RestoreTo(p.t.Context(), "before the mistake")) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := followChecklist(t, checklist{})
			p.judge(aftermath{})
			restore := backUp(p)
			p.judge(aftermath{})
			p.restoresBackup(restore, true)
		})
	}
}

// A person is erased after the backup, which still has the row of their event. A snapshot's slot can decode it, too.
func TestProcedureRestoreAfterErasure(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, withSlot := range map[string]bool{"a base backup": false, "a snapshot with the slot": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := followChecklist(t, checklist{})
			p.asApp(`INSERT INTO outbox (topic, aggregate_id, payload) VALUES ('customer.moved', 'customer-17', '{}')`)
			p.judge(aftermath{})
			backUp := p.pg.Backup
			if withSlot {
				backUp = p.pg.CopyDisk
			}
			p.withoutWriters(backUp)
			p.judge(aftermath{})

			const deleteRows = "DELETE FROM outbox WHERE aggregate_id = 'customer-17'"
			p.asAdmin(deleteRows)
			p.must(p.stream().SecureDeleteMsg(t.Context(), p.sequencesOf("outbox.customer.moved")[0]))

			p.beginRestore(func() { p.must(p.pg.Restore(t.Context())) })
			p.next("6. If you have [erased")
			p.asAdmin(deleteRows)
			if withSlot {
				p.succeeds(p.quoted("relay slot drop"))
			}
			p.finishRestore(aftermath{rolledBack: true})
			if left := p.sequencesOf("outbox.customer.moved"); len(left) > 0 {
				t.Errorf("the erased event is back, at the sequences %v", left)
			}
		})
	}
}

// The restore takes the consumer's database back, too. That loses the effects of two kinds of events: those of orders
// that the backup has must be repeated, and those of rolled-back orders must not.
func TestProcedureRestoreWithConsumer(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	p := followChecklist(t, checklist{oneCluster: true})
	p.judge(aftermath{})
	p.stopConsumer()
	p.more(20)
	p.withoutWriters(p.pg.Backup)
	p.startConsumer()
	p.judge(aftermath{})
	p.stopWriters()
	p.awaitAcks() // as the page says, an event that is not acked yet gets its effect

	p.beginRestore(func() { p.must(p.pg.Restore(t.Context())) })
	p.settlesConsumer()
	sandbox.WaitFor(t, harness.Limit, "the consumer has handled all that is redelivered", func() (bool, error) {
		return len(p.column(p.inbox, "SELECT consumer FROM inbox_dead")) == 0, nil
	})
	p.finishRestore(aftermath{rolledBack: true})
}

func (p *production) sequencesOf(subject string) (sequences []uint64) {
	p.t.Helper()
	for _, m := range harness.Messages(p.t, p.stream()) {
		if m.Subject == subject {
			sequences = append(sequences, m.Sequence)
		}
	}
	return sequences
}

// settlesConsumer runs the page's verify for the consumer's database, and pastes the command that it prints.
func (p *production) settlesConsumer() {
	p.t.Helper()
	_, output := p.run(p.quoted("relay verify --inbox-url")) // lost effects are a fault
	command := regexp.MustCompile(p.quoted("relay inbox redeliver") + ".*").FindString(output)
	if command == "" {
		p.t.Fatal("verify prints no command")
	}
	p.succeeds(strings.Replace(command, " URL", ` "$CONSUMER_DATABASE_URL"`, 1)) // verify prints no password
}

// pg_upgrade gives the publication new OIDs and resets the slot's statistics, which must not be reported as a changed
// publication or a recreated slot.
//
// The slot is kept from version 17 on: set RELAY_SANDBOX_POSTGRES to the bin folder of such an installation.
func TestProcedurePgUpgrade(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	p := followChecklist(t, checklist{postgres: fullPostgres(t)})
	p.judge(aftermath{})
	p.outlastDuplicateWindow()

	p.open("upgrading.md", "PostgreSQL")
	harness.Says(t, "the page", p.rest, "production.md#1-configure-postgresql", "restart it with `--confirm-delay 0s`")
	p.stopRelays()
	usual := p.runLine
	p.runLine += " --confirm-delay 0s"
	p.startRelays()
	p.runLine = usual
	p.stopWriters()
	end := p.column(p.app, "SELECT pg_current_wal_lsn()::text")[0]
	p.await("confirmed_flush_lsn >= '" + end + "' FROM pg_replication_slots WHERE slot_name = 'outbox_relay'")
	p.must(p.pg.Stop(t.Context(), sandbox.Fast))
	p.stopRelays()
	p.must(p.pg.Upgrade(t.Context(), p.configurePostgres))
	p.startWriters()
	p.more(20)

	cause := "slot_missing"
	if slotKept := p.pg.Major() >= 17; slotKept {
		cause = "another cluster"
	}
	var reports string
	for _, command := range []string{"relay status --json", "relay doctor --json"} {
		_, output := p.run(command)
		harness.Says(t, command, output, cause)
		reports += output
	}
	reports += p.repairs(p.quoted("relay repair"))
	p.startRelays()
	p.judge(aftermath{})
	for _, untrue := range []string{"out of the publication", "slot was recreated", "withheld"} {
		if strings.Contains(reports+p.log(), untrue) {
			t.Errorf("relay says %q", untrue)
		}
	}
}
