package test

import (
	"strconv"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// A relay with --retention deletes by itself.
func TestRunRetention(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{Stream: window100ms})
	insertOld(w, 1, 5, 48)
	insert(w, 6, 6)
	relay := w.Start("--retention=24h")
	relay.WaitLog(`msg="old events are deleted" rows=5`)
	expectKept(t, w, eventID(6))
}

// Somebody has made the slot again, and the relay may not note that on the publication. By the old note, retention would delete a row
// that no slot has sent.
func TestRetentionKeepsAGapThatItCannotRecord(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{Stream: window100ms})
	_, as := leastRole(t, w)
	first := w.Start()
	insert(w, 1, 1)
	w.WaitConfirmed()
	stopped(t, first)
	w.Exec(`SELECT pg_drop_replication_slot($1)`, w.Slot)
	insertOld(w, 2, 2, 48)
	w.Exec(`SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, w.Slot)
	second := w.Start(as, "--retention=24h")
	second.WaitLog("the slot was recreated")
	second.WaitLog("old rows stay")
	expectKept(t, w, eventIDs(1, 2)...)
}

// A repair cannot send a poison event that no relay has seen. Its row stays, as if a relay had parked it.
func TestPruneKeepsWhatARepairCannotSend(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{Stream: window100ms})
	w.Exec(takeAnything)
	relay := w.Start()
	insert(w, 1, 2)
	w.WaitConfirmed()
	stopped(t, relay)
	w.MustDo("slot", "drop")
	w.Exec(poisonSQL, eventID(3))
	insert(w, 4, 4)
	if code, out, errs := w.Do("repair", "--yes"); code != 3 {
		t.Errorf("repair: exit %d\n%s%s", code, out, errs)
	}
	w.Start()
	aged(t, w)
	says(t, "prune", w.MustDo("outbox", "prune", "--older-than=100ms"), "3 rows older than", "1 row stays as parked")
	expectKept(t, w, eventID(3))
	w.ExpectIDs([]string{eventID(1), eventID(2), eventID(4)})
}

// A rewrite of the table fails a pass once, and so does this trigger. A sequence counts across the rollback.
func TestRetentionWarnsOnlyOfAPassThatFailsAgain(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	for failures, logged := range map[int]string{1: `msg="old events are deleted" rows=5`, 2: "code=retention_failed"} {
		t.Run(strconv.Itoa(failures), func(t *testing.T) {
			t.Parallel()
			w := harness.New(t, harness.Config{Stream: window100ms})
			insertOld(w, 1, 5, 48)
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
