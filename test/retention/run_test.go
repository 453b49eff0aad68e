package retention

import (
	"strconv"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// A relay with --retention deletes by itself.
func TestRunRetention(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	fixture.InsertOld(w, 1, 5, 48)
	fixture.Insert(w, 6, 6)
	relay := w.Start("--retention=24h")
	relay.WaitLog(`msg="old events are deleted" rows=5`)
	fixture.ExpectKept(t, w, fixture.EventID(6))
}

// Somebody has made the slot again, and the relay may not note that on the publication. By the old note, retention would delete a row
// that no slot has sent.
func TestRetentionKeepsAGapThatItCannotRecord(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	_, as := fixture.LeastRole(t, w)
	first := w.Start()
	fixture.Insert(w, 1, 1)
	w.WaitConfirmed()
	harness.Stopped(t, first)
	w.Exec(`SELECT pg_drop_replication_slot($1)`, w.Slot)
	fixture.InsertOld(w, 2, 2, 48)
	w.Exec(`SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, w.Slot)
	second := w.Start(as, "--retention=24h")
	second.WaitLog("the slot was recreated")
	second.WaitLog("old rows stay")
	fixture.ExpectKept(t, w, fixture.EventIDs(1, 2)...)
}

// A repair cannot send a poison event that no relay has seen. Its row stays, as if a relay had parked it.
func TestPruneKeepsWhatARepairCannotSend(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	w.Exec(fixture.TakeAnything)
	relay := w.Start()
	fixture.Insert(w, 1, 2)
	w.WaitConfirmed()
	harness.Stopped(t, relay)
	w.MustDo("slot", "drop")
	w.Exec(fixture.PoisonSQL, fixture.EventID(3))
	fixture.Insert(w, 4, 4)
	if code, out, errs := w.Do("repair", "--yes"); code != 3 {
		t.Errorf("repair: exit %d\n%s%s", code, out, errs)
	}
	w.Start()
	fixture.Aged(t, w)
	harness.Says(t, "prune", w.MustDo("outbox", "prune", "--older-than=100ms"), "3 rows older than", "1 row stays as parked")
	fixture.ExpectKept(t, w, fixture.EventID(3))
	w.ExpectIDs([]string{fixture.EventID(1), fixture.EventID(2), fixture.EventID(4)})
}

// A rewrite of the table fails a pass once, and so does this trigger. A sequence counts across the rollback.
func TestRetentionWarnsOnlyOfAPassThatFailsAgain(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	for failures, logged := range map[int]string{1: `msg="old events are deleted" rows=5`, 2: "code=retention_failed"} {
		t.Run(strconv.Itoa(failures), func(t *testing.T) {
			t.Parallel()
			w := harness.New(t, harness.Config{Stream: harness.Window100ms})
			fixture.InsertOld(w, 1, 5, 48)
			w.Exec(`CREATE SEQUENCE attempts;
				CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS
					$$ BEGIN ASSERT nextval('public.attempts') > ` + strconv.Itoa(failures) + `; RETURN NULL; END $$;
				CREATE TRIGGER fail BEFORE DELETE ON outbox EXECUTE FUNCTION fail()`)
			relay := w.Start("--retention=24h")
			relay.WaitLog(logged)
			if failures == 1 && strings.Contains(relay.Log(), "code=retention_failed") {
				t.Errorf("one failure is reported:\n%s", relay.Log())
			}
		})
	}
}
