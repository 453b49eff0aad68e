package commands

import (
	"errors"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/health/checkup"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// The round trips of status to PostgreSQL.
const (
	connectTrips  = 4                // start-up, two for SCRAM, search_path
	setupTrips    = connectTrips + 2 // privileges, stored set-up
	stateTrips    = connectTrips + 9 // catalog, mark, system identifier, WAL, audit, rollbacks, stream's settings, sweep, pending rows
	peekTrips     = connectTrips + 4 // settings, IDENTIFY_SYSTEM, START_REPLICATION, CopyDone
	progressTrips = 2
	repairTrips   = 1 // the last failure, while nobody holds the slot
)

// Status asks each server in few round trips, whatever it has to find out.
func TestStatusRoundTrips(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	w.relayed(3)
	w.insert(3)
	trips := w.countTrips(setupTrips + stateTrips + repairTrips + peekTrips) // without a leader, status also reads the first pending event
	r, got := w.status("")
	if r.Pending.Source == nil || *r.Pending.Source != checkup.PendingRows {
		t.Errorf("it did not ask for everything: %s", got.stdout)
	}
	trips()
}

// A leader that cannot be asked and does not get on is not called well: the relay has no way to NATS here, and status
// has.
func TestStatusOfAStuckLeader(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	cut := harness.Proxy(t, sandbox.JetStream(t).Addr())
	b, _ := w.startRelay("--drain-timeout=100ms", "--yield-after=1h", "--nats-url=nats://"+cut.Addr())
	b.waitFor(t, b.log, "to=publishing")
	w.insert(1)
	sandbox.WaitFor(t, 20*time.Second, "the first event is stored", func() (bool, error) {
		r, got := w.status("")
		return messages(r) == 1 && r.Verdict == checkup.VerdictOK, errors.New(got.stdout + b.log.String())
	})
	cut.Freeze()
	w.insert(3)
	var r checkup.StatusReport
	var got result
	sandbox.WaitFor(t, 20*time.Second, "the slot stands still", func() (bool, error) { // one confirmation may still be on its way
		trips := w.countTrips(setupTrips + stateTrips + progressTrips)
		r, got = w.status("")
		trips()
		return r.Verdict == checkup.VerdictBehind, errors.New(got.stdout)
	})
	if got.code != exitVerdict || !has(r, finding.NoProgress) || *r.Pending.Events != 3 {
		t.Errorf("stuck: %s", got.stdout)
	}
	cut.Thaw()
	sandbox.WaitFor(t, 30*time.Second, "it gets on again", func() (bool, error) {
		r, got := w.status("")
		return messages(r) == 4 && r.Verdict == checkup.VerdictOK, errors.New(got.stdout + b.log.String())
	})
}

// countTrips puts proxies before the servers. The result fails the test if PostgreSQL was asked more than most times,
// or NATS more than ten times. It counts the client's messages that await a response, so the order of arrival does not
// matter.
func (w *world) countTrips(most int) (check func()) {
	w.t.Helper()
	database, err := url.Parse(w.conn.Config().ConnString())
	if err != nil {
		w.t.Fatal(err)
	}
	var mu sync.Mutex
	trips, questions, inboxes := 0, 0, map[string]bool{}
	pg, broker := harness.Proxy(w.t, database.Host), harness.Proxy(w.t, sandbox.JetStream(w.t).Addr())
	pg.OnPg(func(m sandbox.PgMessage) sandbox.Action {
		mu.Lock()
		defer mu.Unlock()
		if m.ToServer && slices.Contains([]byte{0, 'p', 'Q', 'S', 'c'}, m.Type) { // start-up, SASL, Query, Sync, CopyDone
			trips++
		}
		return sandbox.Forward
	})
	broker.OnNATS(func(m sandbox.NATSMessage) sandbox.Action {
		mu.Lock()
		defer mu.Unlock()
		if m.ToServer && (m.Op == "CONNECT" || m.Reply != "" && !inboxes[m.Reply]) { // a slow request is repeated with its inbox
			inboxes[m.Reply] = true
			questions++
		}
		return sandbox.Forward
	})
	database.Host = pg.Addr()
	env := w.env
	w.env = append(slices.Clone(env), "DATABASE_URL="+database.String(), "NATS_URL=nats://"+broker.Addr())
	return func() {
		w.t.Helper()
		w.env = env
		mu.Lock()
		defer mu.Unlock()
		if trips < 5 || trips > most || questions < 3 || questions > 10 {
			w.t.Errorf("%d round trips to PostgreSQL, %d to NATS", trips, questions)
		}
		w.t.Logf("%d round trips to PostgreSQL, %d to NATS", trips, questions)
	}
}

// A repair's message is of this slot, but says nothing about where the slot stands.
func TestStatusAfterARepair(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	w.insert(1)
	w.exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_flush_lsn())`, w.slot)
	w.must("repair --yes")
	w.insert(1)
	if got := relay(t, w.env, "status"); !strings.Contains(got.stdout, "was sent by a repair") {
		t.Errorf("%+v", got)
	}
}
