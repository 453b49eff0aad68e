package app

import (
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/servers"
)

// withPassword returns the ways to write a server's address with the password hunter2. Nothing listens at any of them.
func withPassword() []string {
	return []string{
		"postgres://u:hunter2@127.0.0.1:1/db", "nats://hunter2@127.0.0.1:1", "u:hunter2@127.0.0.1:1",
		"postgres://127.0.0.1:1/db?password=hunter2", "host=127.0.0.1 port=1 password=hunter2",
		`"postgres://u:hunter2@127.0.0.1:1/${db}"`, "DATABASE_URL=postgres://u:hunter2@127.0.0.1:1/db",
		"postgres://u:a/hunter2@127.0.0.1:1/db",
	}
}

// misplacedSecrets returns what can become the value of any flag when an empty variable shifts the words of a script.
func misplacedSecrets() []string {
	return append(withPassword(), "--nats-token=hunter2", "--nats-url=hunter2@127.0.0.1:1")
}

// allSettings returns the settings of all commands. They have no help, so no decision can rest on its wording.
func allSettings() []*setting {
	a := &app{shared: newSharedSettings()}
	a.commands()
	all := slices.Concat(a.shared.all, a.own)
	for _, s := range all {
		s.help = ""
	}
	return all
}

func TestNoFlagIsReprintedWithASecret(t *testing.T) {
	t.Parallel()
	secrets := []string{"database-password-command", "nats-password", "nats-token"}
	addresses := []string{"database-url", "inbox-url", "nats-url", "relay"}
	for _, s := range allSettings() {
		shown := map[string]bool{
			"hunter2@127.0.0.1:1": !slices.Contains(slices.Concat(secrets, addresses), s.name), // a token
		}
		for _, value := range []string{"plain", "host:9464", "host:9464/relay", "[::1]:9464", "http://host:9464"} {
			shown[value] = !slices.Contains(secrets, s.name)
		}
		for _, value := range misplacedSecrets() {
			shown[value] = false
		}
		for value, want := range shown {
			if line := servers.Arguments(s.flagFor(value)); strings.Contains(line, value) != want {
				t.Errorf("--%s %s is printed as%s", s.name, value, line)
			}
		}
	}
}

func TestValuesThatOnlyResembleAnAddressAreReprinted(t *testing.T) {
	t.Parallel()
	s := newSetting("only", "", "")
	for _, value := range []string{
		`payload::jsonb@>'{"email":"ann@example.com"}'`, "has_password=true", "Source=urn:shop:orders",
		"outbox_relay@1 0/1A2B 2026-12-17T15:04:05Z", "Reply-To=mailto:ops@example.com", "Source=https://example.com/@shop",
	} {
		if s.hides(value) {
			t.Errorf("%s is hidden", value)
		}
	}
}

// The help's NAME=TEXT would be accepted if it were pasted, and then be stored as a header of every event.
func TestPlaceholderOfAHeaderIsNoHeader(t *testing.T) {
	t.Parallel()
	flag := newSetting("header", "", "adds `NAME=TEXT`").flagFor("Callback=https://u:hunter2@example.com")
	if strings.Contains(flag.Value, "=") {
		t.Errorf("the placeholder is %s", flag.Value)
	}
}

func TestNoComplaintAboutAValueShowsAPassword(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	tested := map[*setting]bool{}
	for name, c := range leaves((&app{shared: newSharedSettings()}).commands()) {
		for _, f := range c.Flags {
			s := f.(flagOf)
			if !s.shown || tested[s.setting] { // a command reads only the flags that it shows
				continue
			}
			tested[s.setting] = true
			for _, value := range misplacedSecrets() {
				// The surplus arguments end each command before it connects.
				args := []string{"--" + s.name + "=" + value, "surplus", "surplus"}
				if got := relay(t, nowhere, name, args...); strings.Contains(got.stdout+got.stderr, "hunter2") {
					t.Errorf("relay %s %s:\n%s", name, args[0], got.stderr)
				}
			}
		}
	}
}

func TestNoComplaintAboutAWordShowsAPassword(t *testing.T) {
	t.Parallel()
	// A list of arguments in YAML easily has a flag and its value in one word.
	words := []string{"--nats-password hunter2", "run --nats-token hunter2", "---nats-token=hunter2", "NATS_TOKEN=hunter2"}
	for _, address := range withPassword() {
		words = append(words, address, "--"+address, "--database-url "+address, "--database-url:"+address)
	}
	for _, before := range []string{"", "help", "slot", "completion", "explain", "status", "trace 1"} {
		for _, word := range words {
			got := relay(t, nowhere, before, word)
			if got.code != exitUsage || strings.Contains(got.stdout+got.stderr, "hunter2") {
				t.Errorf("relay %s %q: exit %d:\n%s", before, word, got.code, got.stderr)
			}
		}
	}
}
