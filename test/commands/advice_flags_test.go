package commands

import (
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/text/quote"
)

// The second service of a cluster runs the checklist's command, and finds the slot's name taken.
func TestPrintedSetupKeepsTheFlagsOfStreamAndTable(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	server, err := sandbox.StartNATS(t.Context(), sandbox.NATSConfig{}) // on which the default names are free
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Close() })
	broker := strings.Replace(server.URL(), "//", "//admin:hunter2@", 1)
	env := []string{"RELAY_SLOT=" + sandbox.Name(t)}
	paste(t, env, "relay setup --nats-url "+server.URL()+" --database-url "+quote.Shell(sandbox.Database(t)))
	second := newBareWorld(t, sandbox.Database(t), server.URL())
	database, err := url.Parse(second.database)
	if err != nil {
		t.Fatal(err)
	}
	password, _ := database.User.Password()

	// The command creates the table before it fails. Without that table, the printed line has to create it, too.
	refused := relay(t, env, "setup --max-age 7d --max-bytes 1MiB --ordered-ids",
		"--database-url", second.database, "--nats-url", broker)
	omits(t, refused, "hunter2", password)
	second.exec("DROP TABLE IF EXISTS outbox")
	line := printed(t, refused, "relay setup --slot")
	line = strings.Replace(line, "--database-url URL", "--database-url "+quote.Shell(second.database), 1)
	line = strings.Replace(line, "--nats-url URL", "--nats-url "+quote.Shell(broker), 1)
	if !strings.Contains(line, password) || !strings.Contains(line, "hunter2") { // it would use the default servers
		t.Fatalf("a placeholder is missing: %s", line)
	}

	shows(t, paste(t, env, line), "messages are kept for 7 d", "at most 1.0 MiB")
	second.exec("INSERT INTO outbox (topic, payload) VALUES ('a', '{}')")
	var version string
	if err := second.conn.QueryRow(t.Context(), "SELECT substr(id::text, 15, 1) FROM outbox").Scan(&version); err != nil {
		t.Fatal(err)
	}
	if version != "7" {
		t.Errorf("the ids have version %s", version)
	}
}

func TestPrintedCommandHasAPlaceholderForEachSecret(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	for flags, want := range map[string]string{
		"--nats-user=u --nats-password=hunter2": "relay run --nats-user u --nats-password PASSWORD",
		"--nats-token=hunter2":                  "relay run --nats-token TOKEN",
		"--database-url=" + w.database:          "relay run", // the variable has the same value
		"--nats-token=":                         "relay run --nats-token=",
	} {
		got := relay(t, w.env, "status "+flags)
		omits(t, got, "hunter2", w.database)
		if printed(t, got, "relay run") != want {
			t.Errorf("%s: want %s in\n%s", flags, want, got.stdout)
		}
	}
}

// An empty value resets a stored list. Without it, the flag would take the next word for its value.
func TestPrintedCommandKeepsAnEmptyValue(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newBareWorld(t, sandbox.Database(t), sandbox.JetStream(t).URL())
	refused := relay(t, w.env, "slot create --header=")
	shows(t, paste(t, w.env, printed(t, refused, "relay setup")), "next: relay run")
}

func TestPrintedRepairKeepsItsCondition(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newBareWorld(t, sandbox.Database(t), sandbox.JetStream(t).URL())
	w.must("outbox create")
	w.exec("INSERT INTO outbox (topic, payload) VALUES ('kept', '{}'), ('erased', '{}')") // before the slot
	w.must("setup")
	w.must("slot drop --force")
	w.exec("INSERT INTO outbox (topic, payload) VALUES ('kept', '{}'), ('erased', '{}')")

	const only = "topic <> 'erased'"
	got := relay(t, w.env, "repair --yes --only", only)
	pasted := relay(t, w.env, "", append(shellArguments(t, printed(t, got, "relay repair --where true")), "--yes")...)
	omits(t, pasted, "next: relay repair")
	shows(t, pasted, "without --only")
	stored := w.must("tail --no-follow")
	if strings.Count(stored.stdout, ".kept") != 2 || strings.Contains(stored.stdout, ".erased") {
		t.Errorf("the stream has:\n%s", stored.stdout)
	}
}

// The command that skips a poison event goes on to deliver, so it needs the settings of the relay that has halted.
func TestPrintedRunKeepsItsFlags(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	w.exec("ALTER TABLE outbox DROP CONSTRAINT relay_can_store")
	for _, topic := range []string{"first poison", "second poison", "sound"} {
		w.exec("INSERT INTO outbox (topic, payload) VALUES ($1, '{}')", topic)
	}
	args := []string{"run", "--listen=", "--confirm-delay", "1h", "--drain-timeout", "1s", "--retention", "72h"}
	for _, topic := range []string{"first poison", "second poison"} {
		halted := relay(t, w.env, "", args...)
		shows(t, halted, topic)
		args = shellArguments(t, printed(t, halted, "relay run --skip-event"))
		for _, want := range []string{"--listen=", "1h", "72h"} {
			if !slices.Contains(args, want) {
				t.Fatalf("%s is missing in %q", want, args)
			}
		}
	}
	w.start(args...)
	follower := w.start("tail")
	follower.waitFor(t, follower.out, ".sound")
}

// The arguments after an unknown command are not parsed, and may hold a secret.
func TestMisspeltCommandIsNotPrintedWithoutItsFlags(t *testing.T) {
	t.Parallel()
	got := relay(t, nowhere, "setpu --replicas 3 --nats-token hunter2")
	shows(t, got, `run the same command with "setup" in place of "setpu"`)
	omits(t, got, "try: relay setup", "hunter2")
}

func TestPrintedDropKeepsThePublicationsFlag(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	w.insert(1)
	refused := relay(t, w.env, "slot drop --drop-publication")
	shows(t, paste(t, w.env, printed(t, refused, "relay slot drop --force")), "and publication")
}

func TestAnyURLOfAListCanHoldAPassword(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	url := sandbox.JetStream(t).URL()
	got := relay(t, w.env, "status --nats-url="+url+","+strings.Replace(url, "//", "//user:hunter2@", 1))
	if !strings.Contains(got.stdout, "relay run") || strings.Contains(got.stdout+got.stderr, "hunter2") {
		t.Errorf("%+v", got)
	}
}
