package delivery

import (
	"strings"
	"sync"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// A topic that is no valid subject never reaches NATS. Relay stops at each such event, and continues when told to skip
// it.
func TestInvalidTopicsStopRelay(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms, Flags: []string{"--subject={topic}"}})
	var mu sync.Mutex
	published, connections := map[string]bool{}, map[int]bool{}
	w.NATSProxy.OnNATS(func(m sandbox.NATSMessage) sandbox.Action {
		mu.Lock()
		defer mu.Unlock()
		if m.ToServer && (m.Op == "PUB" || m.Op == "HPUB") && !strings.HasPrefix(m.Subject, "$JS.API.") &&
			m.Subject != "$SYS.REQ.USER.INFO" {
			published[m.Subject] = true
			connections[m.Connection] = true // the audit has its own, and publishes nothing
		}
		return sandbox.Forward
	})
	w.Exec(fixture.TakeAnything)
	r := &rows{t: t, w: w}
	const sql = `INSERT INTO outbox (id, topic, payload) VALUES ($1, $2, '{}')`
	bad := []struct{ topic, reason string }{
		{"a b", "blank"},
		{"a\nb", "blank"},
		{"a\tb", "blank"},
		{"", "its topic is NULL or empty"},
		{".a", "empty token"},
		{"a.", "empty token"},
		{"a..b", "empty token"},
		{"*", "wildcard"},
		{"a.*", "wildcard"},
		{"a.>", "wildcard"},
		{">", "wildcard"},
		{"$JS.API.STREAM.DELETE." + w.StreamName, "belong to NATS itself"},
		{"_INBOX.x", "belong to NATS itself"},
		{w.Subject(strings.Repeat("x", 1024)), "over the limit of 1024"},
	}
	bad = sandbox.Scale(bad[len(bad)-4:], bad) // each costs a relay
	ids := make([]string, len(bad))
	good := []string{w.Subject("über.straße"), w.Subject("a*b"), w.Subject("order.created")}
	for i, b := range bad {
		r.put(sql, good[i%len(good)])
		ids[i] = r.id()
		w.Exec(sql, ids[i], b.topic)
	}
	r.put(sql, good[0])
	stored := r.good
	for i, b := range bad {
		r.good = stored[:i+1]
		r.halt(ids[i], b.reason, r.w.Slot)
	}
	r.good = stored
	r.rest()

	mu.Lock()
	defer mu.Unlock()
	for _, subject := range good {
		if !published[subject] {
			t.Errorf("nothing was published to %q", subject)
		}
		delete(published, subject)
	}
	if len(published) > 0 {
		t.Errorf("these reached the broker: %v", published)
	}
	t.Logf("%d connections of %d relays", len(connections), len(bad)+1)
	if n, relays := len(connections), len(bad)+1; n > relays {
		t.Errorf("%d connections of %d relays", n, relays)
	}
}
