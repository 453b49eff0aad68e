package commands

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/reference"
)

// Without one of the checklist's permissions no consumer raises an alert. status and doctor say so, and their exit
// codes stay, because relay still delivers.
func TestStatusAndDoctorSayWhyTheConsumersAreUnknown(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	checklist := reference.Checklist(t, nil)
	const list = "$JS.API.CONSUMER.LIST.OUTBOX"
	for name, refused := range map[string]bool{"allowed": false, "refused": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			text := checklist
			if refused {
				text = strings.ReplaceAll(text, list, "other")
			}
			database := sandbox.Database(t)
			w := &world{t: t, database: database, stream: "OUTBOX", env: []string{
				"DATABASE_URL=" + database, "RELAY_SLOT=" + sandbox.Name(t),
				"NATS_URL=" + sandbox.NATSWithPermissions(t, text).URL(), "NATS_USER=relay", "NATS_PASSWORD=secret",
			}}
			w.reconnect()
			w.must("setup --nats-user admin")
			_, page := w.startRelay()
			w.exec(`INSERT INTO outbox (id, topic, payload) VALUES ($1, 'order.created', '{}')`, tracedID)
			waitPage(t, page, tracedID)
			for _, command := range []string{"status", "doctor"} {
				got := w.must(command)
				if says := strings.Contains(got.stdout, "consumers are not known") && strings.Contains(got.stdout, list); says != refused {
					t.Errorf("%s names the refusal: %t\n%s", command, says, got.stdout)
				}
				var report struct{ Reasons, Checks []struct{ Code finding.Code } }
				if err := json.Unmarshal([]byte(w.must(command+" --json").stdout), &report); err != nil {
					t.Fatal(err)
				}
				hasCode := slices.Contains(append(report.Reasons, report.Checks...), struct{ Code finding.Code }{finding.ConsumersUnknown})
				if hasCode != refused {
					t.Errorf("%s --json has the code: %t", command, hasCode)
				}
			}
		})
	}
}
