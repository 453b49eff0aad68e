package publisher

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
)

// Others store messages again and again where the next event should go. Relay says who they are, as soon as it has read
// their messages.
func TestTellsWhoTookThePlace(t *testing.T) {
	repair := outbox.Origin{Slot: testOrigin.Slot + outbox.RepairSuffix, System: testOrigin.System}
	for name, c := range map[string]struct {
		origin  outbox.Origin
		foreign uint64
		want    string
	}{
		"a repair":      {repair, 0, "relay repair sends events"},
		"another relay": {outbox.Origin{Slot: "other", System: "1"}, 2, "another publisher writes into the stream"},
	} {
		t.Run(name, func(t *testing.T) {
			eachMode(t, nil, func(t *testing.T, d *driver) {
				d.begin(0)
				events, _ := series(1, 1)
				d.read(events...)
				var said []string
				for i := range 2 {
					m := nats.NewMsg("s.a")
					m.Header.Set(outbox.HeaderMsgID, uuidOf(100+i))
					m.Header.Set(outbox.HeaderPosition, outbox.FormatPosition(c.origin, outbox.Position{CommitLSN: 1}))
					if _, err := d.js.PublishMsg(t.Context(), m); err != nil {
						t.Fatal(err)
					}
					if err := d.p.Publish(time.Now()); err != nil {
						t.Fatal(err)
					}
					err := d.awaitEnd()
					said = append(said, err.Error()+": "+finding.Fix(err))
					if err := d.resume(0); err != nil {
						t.Fatal(err)
					}
				}
				if strings.Contains(said[0], "publisher writes") || !strings.Contains(said[1], c.want) {
					t.Errorf("it said %q, want %q", said, c.want)
				}
				d.mustRun()
				d.expectCounts(Counts{Published: 1, Foreign: c.foreign})
			})
		})
	}
}
