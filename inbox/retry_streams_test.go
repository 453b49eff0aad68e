package inbox

import "testing"

// One Name reads two streams, with a call of Serve for each. The other call's requests fill more than a page.
func TestServeLeavesAnotherStreamsRetryWithoutAHandler(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.exec(`INSERT INTO inbox_dead SELECT $1, 'other' || n, 'OTHER', n, 'other.x', '{}', '', 'old', 1
		FROM generate_series(1, 1001) n`, m.name)
	for i, c := range []struct{ stream, subject string }{
		{"OTHER", "a+b.x.y"},
		{"OTHER", "aab.x"},
		{"OTHER", "x.a+b.x"},
		{"OTHER", "deep"},
		{m.name, "removed"},
		{"OTHER", "a+b.x"},
		{"OTHER", "deep.x.y"},
		{m.name, m.name + ".x"},
	} {
		d := m.event(i, 10)
		d.Stream = c.stream
		d.Subject = c.subject
		d.StreamSequence += 2000
		m.insertDead(d, "old")
	}
	_, err := AskRetryAll(t.Context(), m.pool, m.name, nil)
	m.must(err)
	m.serve(Service{Handlers: Handlers{m.name + ".x": effect, "a+b.*": effect, "deep.>": effect}})
	m.untilRows("effects", 3)
	m.until(`SELECT reason LIKE 'no handler%' FROM inbox_dead WHERE event_id = 'e4'`)
	if got := m.idsIn("effects"); got != "e5 e6 e7" {
		t.Errorf("the effects are those of %s", got)
	}
	m.expectRows(DeadTable+` WHERE attempts < 0 AND reason = 'old'`, 1005)
}
