package manual

import (
	"regexp"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

func TestProcedureMoveStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, current := range map[string]bool{"a current backup": true, "an older backup": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := followChecklist(t, checklist{})
			p.judge(aftermath{})
			p.outlastDuplicateWindow()
			var backup harness.StreamBackup
			if !current {
				backup = harness.BackUpStream(t, p.js.Conn(), "OUTBOX")
				p.more(20)
			}
			p.open("maintenance.md", "Move the stream")
			p.stopRelays()
			p.stopConsumer()
			if current {
				backup = harness.BackUpStream(t, p.js.Conn(), "OUTBOX")
			}
			p.broker.Stop()
			p.useNATS(false)
			backup.Restore(t, p.js.Conn())
			p.more(20)
			if !current {
				p.repairs(p.quoted("relay repair"))
			}
			p.startRelays()
			p.startConsumer()
			p.judge(aftermath{})
		})
	}
}

// The stream has the checklist's max_age, and its newest events are younger than the audit's last look at it.
func TestProcedureLostStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	p := followChecklist(t, checklist{})
	p.judge(aftermath{})
	p.more(20)
	p.stopRelays()
	p.losesStream()
	p.repairs(p.quoted("relay repair"))
	p.startRelays()
	p.startConsumer()
	p.judge(aftermath{})
}

// Nobody stops the relays, so they publish into the new stream, and report the gap. A cluster needs no confirm delay, under
// which the leader would send the lost events again by itself.
func TestProcedureLostStreamBesideALeader(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	p := followChecklist(t, checklist{cluster: true})
	p.judge(aftermath{})
	p.more(20)
	p.losesStream()
	sandbox.WaitFor(t, harness.Limit, "the leader reports the gap", func() (bool, error) {
		return strings.Contains(p.log(), "code=slot_gap"), nil
	})
	p.succeeds(p.quoted("relay repair") + " --yes")
	p.startConsumer()
	p.judge(aftermath{late: true})
}

// losesStream deletes the stream, and pastes the command that status prints for a new one.
func (p *production) losesStream() {
	p.t.Helper()
	before := p.stream().CachedInfo().Config
	p.stopConsumer() // first, because Serve returns an error once it notices that its JetStream consumer is gone
	p.must(p.js.DeleteStream(p.t.Context(), before.Name))
	p.more(20)

	p.open("maintenance.md", "Recreate a lost stream")
	_, status := p.run(p.quoted("relay status"))
	create := regexp.MustCompile(p.quoted("relay setup") + "[^#\n]*").FindString(status)
	p.succeeds(create + ` --nats-url "$ADMIN_NATS_URL"`)
	if after := p.stream().CachedInfo().Config; after.MaxAge != before.MaxAge || after.Replicas != before.Replicas {
		p.t.Errorf("%s creates a stream with a max_age of %s and %d replicas", create, after.MaxAge, after.Replicas)
	}
	p.outlastDuplicateWindow()
}
