package commands

import (
	"errors"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// proxied returns a proxy in front of the server of a URL, and the URL through it.
func proxied(t *testing.T, address string) (*sandbox.Proxy, string) {
	t.Helper()
	u, err := url.Parse(address)
	if err != nil {
		t.Fatal(err)
	}
	p := harness.Proxy(t, u.Host)
	u.Host = p.Addr()
	return p, u.String()
}

// A relay releases the slot when NATS stays away. Then NATS is what needs fixing, and afterwards nothing does.
func TestOutageOfNATSHasOneDiagnosis(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	broker, address := proxied(t, sandbox.JetStream(t).URL())
	w := newWorldOn(t, sandbox.Database(t), address)
	b, page := w.startRelay("--yield-after=200ms")
	b.waitFor(t, b.log, "to=publishing")
	if err := broker.Refuse(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	broker.Cut()
	w.insert(3)
	b.waitFor(t, b.log, "it leaves the slot to others")
	sandbox.WaitFor(t, 20*time.Second, "the relay is not ready", func() (bool, error) {
		text := fetch(t, page+"/readyz")
		return strings.HasPrefix(text, "waiting"), errors.New(text)
	})

	r, got := w.status("--relay " + page)
	if got.code != exitVerdict || r.Reasons[0].Code != finding.NATSUnreachable || !has(r, finding.NoLeader) {
		t.Fatalf("%+v", got)
	}
	for i, f := range r.Reasons {
		if (f.Fix != "") != (i == 0) {
			t.Errorf("reason %d, %s, has the fix %q", i, f.Code, f.Fix)
		}
	}
	if text := relay(t, w.env, "status --relay "+page).stdout; !strings.Contains(text, "a relay is running, and waits for NATS") ||
		strings.Contains(text, "relay run") {
		t.Error(text)
	}
	waitPage(t, page, "Not relaying", "waits for NATS", "The stream is unavailable")

	if err := broker.Refuse(t.Context(), false); err != nil {
		t.Fatal(err)
	}
	if text := waitPage(t, page, "Delivering"); strings.Contains(text, "The stream is unavailable") || strings.Contains(text, "Fix:") {
		t.Error(text)
	}
	if r, got := w.status("--relay " + page); r.LastFailure == nil || !r.LastFailure.Resolved {
		t.Errorf("%+v", got)
	}
}

func TestDoctorAndStatusShareTheirConnections(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	database, databaseURL := proxied(t, sandbox.Database(t))
	broker, natsURL := proxied(t, sandbox.JetStream(t).URL())
	w := newWorldOn(t, databaseURL, natsURL)
	var lastToDatabase, lastToBroker atomic.Int64 // a proxy numbers its connections
	count := func(last *atomic.Int64, connection int) sandbox.Action {
		last.Store(max(last.Load(), int64(connection)))
		return sandbox.Forward
	}
	database.OnPg(func(m sandbox.PgMessage) sandbox.Action { return count(&lastToDatabase, m.Connection) })
	broker.OnNATS(func(m sandbox.NATSMessage) sandbox.Action { return count(&lastToBroker, m.Connection) })
	relay(t, w.env, "status")
	// One connection to PostgreSQL reads the stored set-up, and one may look at the next event. doctor also tries
	// replication.
	for command, most := range map[string]int64{"status": 3, "doctor": 4} {
		toDatabase, toBroker := lastToDatabase.Load(), lastToBroker.Load()
		got := relay(t, w.env, command)
		toDatabase, toBroker = lastToDatabase.Load()-toDatabase, lastToBroker.Load()-toBroker
		if toDatabase < 1 || toDatabase > most || toBroker != 1 {
			t.Errorf("%s connects %d times to PostgreSQL and %d times to NATS: %+v", command, toDatabase, toBroker, got)
		}
	}
}
