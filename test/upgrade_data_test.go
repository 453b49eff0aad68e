package test

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// inheritsData has a release create tables, stream, slot and inbox, and leave these events behind:
//
//	1  delivered and handled
//	2  delivered, and dead in the inbox
//	3  unstorable and skipped, which parks it if the release can
//	4  unstorable: the release has halted there, and has printed a value for --skip-event
//	5  pending
//
// The present version continues from there without a migration, and in the end each event has had its effect once.
func inheritsData(t *testing.T, old, present programs) {
	w := oldWorld(t, old.relay, nil)
	if err := w.JS.DeleteStream(t.Context(), w.StreamName); err != nil {
		t.Fatal(err)
	}
	output(t, w, old.relay, "stream", "create", "--duplicate-window=100ms")
	old.do(t, w, "tables")
	old.do(t, w, "write", eventID(1), "order.created")
	old.do(t, w, "write", eventID(2), "refused")
	w.Exec(`ALTER TABLE outbox DROP CONSTRAINT IF EXISTS relay_can_store`)
	var skip []string
	for _, id := range eventIDs(3, 4) {
		w.Exec(`INSERT INTO outbox (id, topic, payload) VALUES ($1, 'a b', '{}')`, id)
		halted := w.StartProgram(old.relay, append([]string{"run", "--listen="}, skip...)...)
		exits(t, halted, 4)
		printed := regexp.MustCompile(`--skip-event '([^']+)'`).FindAllStringSubmatch(halted.Log(), -1)
		if printed == nil {
			t.Fatal("the release printed no --skip-event")
		}
		skip = append(skip, "--skip-event="+printed[len(printed)-1][1])
	}
	old.do(t, w, "write", eventID(5), "order.created")
	old.consume(t, w, "refused", eventIDs(1, 1), 1)

	w.Start(skip...)
	present.do(t, w, "write", eventID(6), "order.created")
	w.WaitConfirmed()
	delivered := slices.Concat(eventIDs(1, 2), eventIDs(5, 6))
	w.ExpectIDs(delivered)
	aged(t, w)
	w.MustDo("outbox", "prune", "--older-than=100ms")
	expectKept(t, w, eventIDs(3, 4)...)
	w.Exec(`UPDATE outbox SET topic = 'order.created'`)
	repair := []string{"repair", "--yes"}
	if strings.Contains(t.Name(), "/e240eea/") { // it recorded neither what it skipped nor where the slot begins, so event 3 is unknown
		repair = append(repair, "--where", whereEvent("=", 3))
	}
	w.MustDo(repair...)
	w.ExpectIDs(slices.Concat(delivered, eventIDs(3, 4)))

	of := []string{"--inbox-url=" + w.Database, "--consumer=service"}
	if dead := execute(t, ".", present.relay, append([]string{"inbox", "dead"}, of...)...); !strings.Contains(dead, eventID(2)) {
		t.Errorf("the dead event is not listed:\n%s", dead)
	}
	execute(t, ".", present.relay, append([]string{"inbox", "retry", "--all"}, of...)...)
	present.consume(t, w, "nothing", eventIDs(1, 6), 0)
	w.MustDo("doctor")
}

func serviceArgs(w *harness.World, args ...string) []string {
	return append([]string{w.Database, w.NC.ConnectedUrl(), w.StreamName}, args...)
}

// do runs the service to its end.
func (p programs) do(t *testing.T, w *harness.World, args ...string) {
	t.Helper()
	execute(t, ".", p.service, serviceArgs(w, args...)...)
}

// consume runs the service until exactly these events have had their effect, and so many are dead.
func (p programs) consume(t *testing.T, w *harness.World, refused string, effects []string, dead int) {
	t.Helper()
	defer p.serve(t, w, refused)()
	sandbox.WaitFor(t, harness.Limit, "the events have had their effects", func() (done bool, err error) {
		err = w.Conn.QueryRow(t.Context(), `SELECT ARRAY(SELECT event_id FROM effects ORDER BY 1) = $1 AND count(*) = $2 FROM inbox_dead`,
			effects, dead).Scan(&done)
		return done, err
	})
}
