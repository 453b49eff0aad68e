package delivery

import (
	"context"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats-server/v2/server"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/publisher"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// A relay that could not publish never gets the slot of one that can: it is not ready, says once why, and leaves a free slot to
// the next good one, without holding it for a moment.
func TestStandbyThatCouldNotPublish(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, c := range map[string]struct {
		flags  []string
		reason string
	}{
		"wrong password": {[]string{"--nats-password=wrong"}, "nats: Authorization Violation"},
		"no broker":      {[]string{"--nats-url=nats://127.0.0.1:1"}, "connection refused"},
		"no stream":      {[]string{"--stream=NOPE", "--change-setup"}, `ask for stream "NOPE": stream not found`},
		"no right":       {[]string{"--nats-user=reader"}, "may not publish to"},
		"other subjects": {[]string{"--subject=elsewhere.{topic}"}, "the relay's subjects are elsewhere.>"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			reader := &server.User{Username: "reader", Password: "pw", Permissions: &server.Permissions{
				Publish: &server.SubjectPermission{Allow: []string{"$JS.API.>", "$SYS.REQ.USER.INFO"}},
			}}
			_, w := harness.StartNATSWithUsers(t, &server.User{Username: "relay", Password: "pw"}, reader)
			watch := w.Watch()
			defer watch.Stop()
			leader := w.Start(flagsOf(w, "pw")...)
			harness.Leads(t, leader)
			bad := w.Start(append(append(flagsOf(w, "pw"), "--listen=127.0.0.1:0"), c.flags...)...)
			ask := harness.Asks(t, bad.Log)
			for began := time.Now(); !strings.Contains(bad.Log(), "it leaves the slot to others"); {
				if code, text := ask("/readyz"); code == http.StatusOK { // not for a moment: a rollout would end the leader
					t.Fatalf("/readyz: %d %s", code, text)
				}
				if time.Since(began) > sandbox.Stretch(harness.Limit) {
					t.Fatal("it does not say that it could not publish")
				}
			}
			if code, text := ask("/readyz"); code != http.StatusServiceUnavailable || !strings.Contains(text, c.reason) {
				t.Errorf("/readyz: %d %s, want %s", code, text, c.reason)
			}
			good := w.Start(flagsOf(w, "pw")...)
			good.WaitLog("standing by")
			fixture.Insert(w, 1, 5)
			w.WaitConfirmed()
			harness.Stopped(t, leader)
			harness.Leads(t, good)
			fixture.Insert(w, 6, 10)
			w.ExpectIDs(fixture.EventIDs(1, 10))
			harness.Stopped(t, good)
			sandbox.LetPass(t, 3*time.Second) // now the slot is free, and stays so
			if log := bad.Log(); strings.Contains(log, "msg=leading") || harness.Lines(log, "it leaves the slot to others") != 1 {
				t.Error("want one line that it leaves the slot, and no attempt to lead")
			}
			if pids := watch.Holders(); len(pids) != 2 {
				t.Errorf("the slot was held by %v, want the walsenders of the two good relays", pids)
			}
			harness.Stopped(t, bad)
		})
	}
}

// Nobody leads while no relay finds a broker. When the broker is there, one does.
func TestBrokerComesBackToStandbys(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{ProductionTimeouts: true, Stream: harness.Window100ms})
	refuse(t, w.NATSProxy, true)
	fixture.Insert(w, 1, 5)
	relays := []*harness.Relay{w.Start(), w.Start("--listen=127.0.0.1:0")}
	for _, r := range relays {
		r.WaitLog("it leaves the slot to others")
	}
	if code, text := harness.Asks(t, relays[1].Log)("/readyz"); code != http.StatusServiceUnavailable || !strings.Contains(text, "connect to NATS") {
		t.Errorf("/readyz: %d %s", code, text)
	}
	refuse(t, w.NATSProxy, false)
	w.WaitCount(5)
	w.ExpectIDs(fixture.EventIDs(1, 5))
	w.WaitConfirmed()
	for _, r := range relays {
		harness.Stopped(t, r)
	}
}

// While no relay finds a broker, an outbox without events does not hold back the WAL of other tables. An event stops that.
func TestIdleOutboxWithoutBroker(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	template, err := outbox.ParseTemplate(w.Subject("{topic}"))
	if err != nil {
		t.Fatal(err)
	}
	table, err := outbox.ParseTable(w.Table)
	if err != nil {
		t.Fatal(err)
	}
	relay := pump.New(pump.Config{
		Slot:       slot.Config{Slot: w.Slot, Publication: w.Publication, Tables: []outbox.Table{table}},
		Publisher:  publisher.Config{Conn: stream.ConnConfig{URL: "nats://127.0.0.1:1"}, Stream: w.StreamName, Template: template},
		VisitEvery: time.Second,
	}, func() (*pgx.ConnConfig, error) { return w.Conn.Config(), nil }, slog.New(slog.NewTextHandler(t.Output(), nil)))
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- relay.Run(ctx) }()
	write := fixture.Neighbours(w)
	for range 3 {
		write()
		w.WaitConfirmed()
		if s := relay.Status(); s.State != pump.StateStandby {
			t.Errorf("it says that it is %s", s.State)
		}
	}
	fixture.Insert(w, 1, 1)
	write()
	sandbox.LetPass(t, 5*time.Second) // some visits
	confirmed := w.ConfirmedLSN()
	if s := relay.Status(); s.WaitingFor == "" || !s.Untried || s.Sessions > 0 {
		t.Errorf("%+v", s)
	}
	stop()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	good := w.Start()
	w.ExpectIDs(fixture.EventIDs(1, 1))
	if event := committed(t, w, fixture.EventID(1)); confirmed > event {
		t.Errorf("%s was confirmed before the event at %s was stored", confirmed, event)
	}
	harness.Stopped(t, good)
}

// A role that may not replicate is found at the start, and not when the leader has ended.
func TestStandbyWithoutReplication(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	leader := w.Start()
	harness.Leads(t, leader)
	role := sandbox.Name(t)
	w.Exec(`CREATE ROLE "` + role + `" LOGIN PASSWORD 'pw'`)
	t.Cleanup(func() { _, _ = w.Conn.Exec(context.WithoutCancel(t.Context()), `DROP ROLE "`+role+`"`) })
	database, err := url.Parse(w.Database)
	if err != nil {
		t.Fatal(err)
	}
	database.User = url.UserPassword(role, "pw")
	plain := w.Start("--database-url=" + database.String())
	harness.Exits(t, plain, 1, "may connect but not replicate", `ALTER ROLE "`+role+`" REPLICATION;`)
	harness.Stopped(t, leader)
}
