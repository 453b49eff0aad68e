package manual

import (
	"os"
	"regexp"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// The statements of the manual publish a delayed event when it is due, once, and a cancelled one never.
func TestDelayedEvents(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	page, err := os.ReadFile("../../docs/delayed-events.md")
	if err != nil {
		t.Fatal(err)
	}
	blocks := regexp.MustCompile("(?s)```sql\n(.*?)```").FindAllStringSubmatch(string(page), -1)
	if len(blocks) != 3 {
		t.Fatalf("%d statements", len(blocks))
	}
	create, schedule, move := blocks[0][1], blocks[1][1], blocks[2][1]
	w := harness.New(t, harness.Config{ProductionTimeouts: true})
	w.Exec(create)
	w.Start()
	w.Exec(schedule)
	for i, id := range fixture.EventIDs(1, 4) {
		w.Exec(`INSERT INTO outbox_due (id, topic, payload, due_at) VALUES ($1, 'x', '{}', now() - make_interval(mins => $2))`, id, i)
	}
	w.Exec(`DELETE FROM outbox_due WHERE id = $1`, fixture.EventID(2))
	w.Exec(move)
	w.Exec(move)
	w.WaitConfirmed()
	w.ExpectIDs([]string{fixture.EventID(4), fixture.EventID(3), fixture.EventID(1)})
	w.Exec(`UPDATE outbox_due SET due_at = now()`)
	w.Exec(move)
	w.WaitCount(4)
}
