package workflow_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

func TestFixForAnAccountWithoutJetStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{NoSlot: true})
	s := &shop{World: w, t: t, url: w.Database}
	// login starts a server with JetStream and a setting for the account APP, and returns the flag for one of its users.
	login := func(user, setting string) string {
		file := filepath.Join(t.TempDir(), "nats.conf")
		config := "jetstream {}\nsystem_account: SYS\naccounts {\nSYS {users: [{user: sys, password: secret}]}\n" +
			"APP {users: [{user: app, password: secret}]\n" + setting + "\n}\n}"
		sandbox.Require(t, os.WriteFile(file, []byte(config), 0o600))
		options, err := server.ProcessConfigFile(file)
		sandbox.Require(t, err)
		return " --nats-url " + strings.Replace(sandbox.NATSServer(t, options).ClientURL(), "://", "://"+user+":secret@", 1)
	}
	const setting = "jetstream: enabled"
	application := login("app", "")
	for command, code := range map[string]int{"doctor": 3, "setup": 1} {
		lacks(t, s.do(command+application, code, setting), "nats-server -js", "disk was full")
	}
	s.do("doctor"+login("sys", ""), 3, "the system account cannot")
	s.do("doctor --nats-url "+sandbox.NATSServer(t, &server.Options{}).ClientURL(), 3, "nats-server -js")
	s.do("setup"+login("app", setting), 0, "stream OUTBOX created")
}
