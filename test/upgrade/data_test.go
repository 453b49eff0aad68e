package upgrade

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/releases"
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
func inheritsData(t *testing.T, release releases.Release, old, present programs) {
	w := oldWorld(t, old.relay, nil)
	if err := w.JS.DeleteStream(t.Context(), w.StreamName); err != nil {
		t.Fatal(err)
	}
	harness.Output(t, w, old.relay, "stream", "create", "--duplicate-window=100ms")
	old.do(t, w, "tables")
	old.do(t, w, "write", fixture.EventID(1), "order.created")
	old.do(t, w, "write", fixture.EventID(2), "refused")
	w.Exec(`ALTER TABLE outbox DROP CONSTRAINT IF EXISTS relay_can_store`)
	var skip []string
	for _, id := range fixture.EventIDs(3, 4) {
		w.Exec(`INSERT INTO outbox (id, topic, payload) VALUES ($1, 'a b', '{}')`, id)
		halted := w.StartProgram(old.relay, append([]string{"run", "--listen="}, skip...)...)
		harness.Exits(t, halted, 4)
		printed := regexp.MustCompile(`--skip-event '([^']+)'`).FindAllStringSubmatch(halted.Log(), -1)
		if printed == nil {
			t.Fatal("the release printed no --skip-event")
		}
		skip = append(skip, "--skip-event="+printed[len(printed)-1][1])
	}
	old.do(t, w, "write", fixture.EventID(5), "order.created")
	old.consume(t, w, "refused", fixture.EventIDs(1, 1), 1)

	w.Start(skip...)
	present.do(t, w, "write", fixture.EventID(6), "order.created")
	w.WaitConfirmed()
	delivered := slices.Concat(fixture.EventIDs(1, 2), fixture.EventIDs(5, 6))
	w.ExpectIDs(delivered)
	fixture.Aged(t, w)
	w.MustDo("outbox", "prune", "--older-than=100ms")
	fixture.ExpectKept(t, w, fixture.EventIDs(3, 4)...)
	w.Exec(`UPDATE outbox SET topic = 'order.created'`)
	repair := []string{"repair", "--yes"}
	if release.Is("0.1.0") { // it recorded neither what it skipped nor where the slot begins, so event 3 is unknown
		repair = append(repair, "--where", fixture.WhereEvent("=", 3))
	}
	w.MustDo(repair...)
	w.ExpectIDs(slices.Concat(delivered, fixture.EventIDs(3, 4)))

	of := []string{"--inbox-url=" + w.Database, "--consumer=service"}
	if dead := harness.Execute(t, ".", present.relay, append([]string{"inbox", "dead"}, of...)...); !strings.Contains(dead, fixture.EventID(2)) {
		t.Errorf("the dead event is not listed:\n%s", dead)
	}
	harness.Execute(t, ".", present.relay, append([]string{"inbox", "retry", "--all"}, of...)...)
	present.consume(t, w, "nothing", fixture.EventIDs(1, 6), 0)
	w.MustDo("doctor")
}

func serviceArgs(w *harness.World, args ...string) []string {
	return append([]string{w.Database, w.NC.ConnectedUrl(), w.StreamName}, args...)
}

// do runs the service to its end.
func (p programs) do(t *testing.T, w *harness.World, args ...string) {
	t.Helper()
	harness.Execute(t, ".", p.service, serviceArgs(w, args...)...)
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
