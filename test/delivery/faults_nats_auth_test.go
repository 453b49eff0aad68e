package delivery

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// setUsers changes the users, apart from the test's own. Those that are gone, or have another password, are disconnected.
func setUsers(t *testing.T, s *harness.NATSWithUsers, users ...*server.User) {
	t.Helper()
	o := s.Options.Clone()
	o.Users = append([]*server.User{{Username: "owner", Password: "owner"}}, users...)
	if err := s.Server.Server().ReloadOptions(o); err != nil {
		t.Fatal(err)
	}
}

// NATS refuses relay's password, at the start or later. Relay tries again after growing pauses, logs the reason, and
// never shows the password.
func TestRelayWaitsWhileNATSRefusesThePassword(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const right, wrong = "the-right-password", "another-password"
	for name, atStart := range map[string]bool{"at start": true, "later": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			known := right
			if atStart {
				known = wrong
			}
			s, w := harness.StartNATSWithUsers(t, &server.User{Username: "relay", Password: known})
			watch := w.Watch()
			defer watch.Stop()
			relay := w.Start(flagsOf(w, right)...)
			if !atStart {
				harness.Leads(t, relay)
				fixture.Insert(w, 1, 5)
				w.WaitCount(5)
				w.WaitConfirmed()
				setUsers(t, s, &server.User{Username: "relay", Password: wrong})
			}
			fixture.Insert(w, 6, 10)
			watch.Limit(walLSN(w))
			if atStart {
				leavesSlot(t, relay, "Authorization Violation")
			} else {
				waitPause(t, relay, "not allowed", attempt(5, "Authorization Violation"))
				expectWaits(t, relay, "Authorization Violation")
			}
			watch.Limit(0)
			setUsers(t, s, &server.User{Username: "relay", Password: right})
			want := fixture.EventIDs(6, 10)
			if !atStart {
				want = fixture.EventIDs(1, 10)
			}
			w.ExpectIDs(want)
			w.WaitConfirmed()
			harness.Stopped(t, relay)
			oneHolder(t, watch)
			if strings.Contains(relay.Log(), right) {
				t.Error("the log shows the password")
			}
		})
	}
}

// NATS gets another password while a relay runs. The relay reads its password file again, and continues without a restart.
func TestNATSPasswordFileChanges(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const first, second = "the-first-password", "the-second-password"
	file := filepath.Join(t.TempDir(), "password")
	write := func(password string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(password+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(first)
	s, w := harness.StartNATSWithUsers(t, &server.User{Username: "relay", Password: first})
	relay := w.Start("--ack-timeout=1s", "--nats-url=nats://"+w.NATSProxy.Addr(), "--nats-user=relay", "--nats-password-file="+file)
	harness.Leads(t, relay)
	fixture.Insert(w, 1, 5)
	w.WaitCount(5)
	setUsers(t, s, &server.User{Username: "relay", Password: second})
	relay.WaitLog("Authorization Violation")
	fixture.Insert(w, 6, 10)
	write(second)
	w.ExpectIDs(fixture.EventIDs(1, 10))
	harness.Stopped(t, relay)
	if log := relay.Log(); strings.Contains(log, first) || strings.Contains(log, second) {
		t.Error("the log shows the password")
	}
}

// The NATS user lacks a permission that publishing needs. Relay names the permission and waits for it.
func TestRelayWaitsForMissingNATSPermission(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, c := range map[string]struct {
		denied *server.Permissions
		says   string
	}{
		"ask about the stream": {
			&server.Permissions{Publish: &server.SubjectPermission{Deny: []string{"$JS.API.STREAM.INFO.>"}}}, "STREAM.INFO",
		},
		"read the stream back": {
			&server.Permissions{Publish: &server.SubjectPermission{Deny: []string{"$JS.API.STREAM.MSG.GET.>"}}}, "STREAM.MSG.GET",
		},
		"get answers": {
			&server.Permissions{Subscribe: &server.SubjectPermission{Deny: []string{"_INBOX.>"}}}, "_INBOX",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, w := harness.StartNATSWithUsers(t, &server.User{Username: "relay", Password: "pw", Permissions: c.denied})
			watch := w.Watch()
			defer watch.Stop()
			if _, err := w.JS.Publish(t.Context(), w.Subject("x"), nil); err != nil { // so that there is something to read back
				t.Fatal(err)
			}
			fixture.Insert(w, 1, 3)
			watch.Limit(w.ConfirmedLSN() + 1)
			relay := w.Start(flagsOf(w, "pw")...)
			leavesSlot(t, relay, c.says)
			watch.Limit(0)
			setUsers(t, s, &server.User{Username: "relay", Password: "pw"})
			w.ExpectIDs(append([]string{""}, fixture.EventIDs(1, 3)...))
			w.WaitConfirmed()
			harness.Stopped(t, relay)
			oneHolder(t, watch)
		})
	}
}
