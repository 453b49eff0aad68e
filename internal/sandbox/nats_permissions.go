package sandbox

import (
	"fmt"
	"regexp"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
)

// ChecklistUsers returns the list "users" of a NATS server's configuration. The users relay, shipping and watcher
// have the permissions that the text of reference.Checklist gives them, and admin has all. Each has the password "secret".
func ChecklistUsers(t testing.TB, checklist string) string {
	t.Helper()
	blocks := regexp.MustCompile(`(?ms)^permissions: \{.*?^\}`).FindAllString(checklist, -1)
	if len(blocks) != 3 {
		t.Fatalf("the checklist has permissions for %d users, want 3", len(blocks))
	}
	return fmt.Sprintf(`users: [
		{user: admin, password: secret}
		{user: relay, password: secret, %s}
		{user: shipping, password: secret, %s}
		{user: watcher, password: secret, %s}
	]`, blocks[0], blocks[1], blocks[2])
}

// NATSWithPermissions starts a server with the [ChecklistUsers], which ends with the test. It has the given
// feature flags turned on.
func NATSWithPermissions(t testing.TB, checklist string, features ...string) *NATS {
	t.Helper()
	return natsWithPermissions(t, NATSConfig{}, checklist, features)
}

// EncryptedNATSWithPermissions is like [NATSWithPermissions], but the server demands TLS, with a file of [WriteKeyPair].
// An empty name leaves TLS off.
func EncryptedNATSWithPermissions(t testing.TB, checklist, tlsFile string) *NATS {
	t.Helper()
	return natsWithPermissions(t, NATSConfig{TLSFile: tlsFile}, checklist, nil)
}

func natsWithPermissions(t testing.TB, cfg NATSConfig, checklist string, features []string) *NATS {
	t.Helper()
	var parsed server.Options
	if err := parsed.ProcessConfigString("authorization: {" + ChecklistUsers(t, checklist) + "}"); err != nil {
		t.Fatal(err)
	}
	cfg.Configure = func(o *server.Options) {
		o.Users = parsed.Users
		o.FeatureFlags = map[string]bool{}
		for _, feature := range features {
			o.FeatureFlags[feature] = true
		}
	}
	broker, err := StartNATS(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = broker.Close() })
	return broker
}
