package clients

import (
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/limits"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
	"github.com/relay/relay/test/rig"
)

const withBothHandlers = "SUBJECTS=" + placed + " " + cancelled

// operator pastes the manual's steps beside a relay. The service's role has the checklist's privileges.
//
// The table owed has the events that must have one effect, and all others must have none.
type operator struct {
	*site
	role, roleURL string
	dir           string             // of the shell
	running       []*sandbox.Process // the replicas
}

func newOperator(t *testing.T, service program) *operator {
	t.Helper()
	o := &operator{site: newSite(t, service), role: sandbox.Name(t), dir: t.TempDir()}
	login, err := url.Parse(o.Database)
	o.Must(err)
	login.User = url.UserPassword(o.role, "secret")
	o.roleURL = login.String()
	o.Exec(`CREATE ROLE ` + o.role + ` LOGIN PASSWORD 'secret'; CREATE TABLE owed (id text);` + inbox.DDL())
	o.grant()
	o.MustDo("outbox", "create")
	o.MustDo("slot", "create")
	o.Run()
	return o
}

func (o *operator) grant() {
	o.Exec(`GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO ` + o.role + `;
		GRANT USAGE ON effects_n_seq TO ` + o.role)
}

// add starts a further replica, and waits until it is ready.
func (o *operator) add(env ...string) *sandbox.Process {
	o.T.Helper()
	replica := o.replica(append([]string{"DATABASE_URL=" + o.roleURL}, env...)...)
	o.running = append(o.running, replica)
	o.awaitLog(replica, "is ready")
	return replica
}

func (o *operator) stopAll() {
	o.T.Helper()
	for _, replica := range o.running {
		o.terminate(replica)
	}
	o.running = nil
}

func (o *operator) restart(env ...string) *sandbox.Process {
	o.T.Helper()
	o.stopAll()
	return o.add(env...)
}

// leaveRowsBehind lets a concurrent replica store and ack what emit commits, and kills it before any of that has an effect.
func (o *operator) leaveRowsBehind(emit func(), env ...string) {
	o.T.Helper()
	replica := o.add(append(env, "CONCURRENCY=4", "WORK_MS=3600000", "TIMEOUT=3600")...)
	emit()
	o.awaitAcks()
	o.Must(replica.Kill())
	o.running = o.running[:len(o.running)-1]
	o.Await(`EXISTS (SELECT FROM inbox_held)`)
}

// emit commits events of three aggregates in one transaction, and waits until a running relay has stored them.
func (o *operator) emit(subject string, events int) (ids []string) {
	o.T.Helper()
	const insert = `WITH new AS (INSERT INTO outbox (topic, aggregate_id, payload)
		SELECT $1, 'order-' || i % 3, to_jsonb(i) FROM generate_series($2::int + 1, $2::int + $3::int) i RETURNING id)
		SELECT array_agg(id::text) FROM new`
	topic := strings.TrimPrefix(subject, "outbox.")
	stored := o.Count()
	o.Must(o.Conn.QueryRow(o.T.Context(), insert, topic, o.Written, events).Scan(&ids))
	o.Written += events
	if o.Relay != nil {
		o.WaitCount(stored + events)
	}
	return ids
}

// owe emits events that must take effect.
func (o *operator) owe(subject string, events int) []string {
	o.T.Helper()
	ids := o.emit(subject, events)
	o.Exec(`INSERT INTO owed SELECT unnest($1::text[])`, ids)
	return ids
}

// expectOwed waits until the service has finished, and compares the effects with the owed events. verify must agree.
func (o *operator) expectOwed() {
	o.T.Helper()
	o.awaitIdle()
	o.Await(`NOT EXISTS (SELECT FROM inbox_held) AND NOT EXISTS (SELECT FROM inbox_dead WHERE attempts < 0)`)
	missing := o.Text(`SELECT count(*) FROM (TABLE owed EXCEPT ALL SELECT id FROM effects) e`)
	surplus := o.Text(`SELECT count(*) FROM (SELECT id FROM effects EXCEPT ALL TABLE owed) e`)
	if missing != "0" || surplus != "0" {
		o.T.Fatalf("%s effects are missing, and %s are doubled or unwanted", missing, surplus)
	}
	o.expectDead()
	o.MustDo("verify", "--inbox-url", o.Database, o.subjectFlag())
}

// expectOwedInOrder also compares each aggregate's effects with the writer's numbers.
func (o *operator) expectOwedInOrder() {
	o.T.Helper()
	o.expectOwed()
	o.expectRows(`SELECT id FROM (
		SELECT e.id, payload < lag(payload) OVER (PARTITION BY o.aggregate_id ORDER BY n) AS overtaken
		FROM effects e JOIN outbox o ON o.id::text = e.id WHERE jsonb_typeof(payload) = 'number') e WHERE overtaken`)
}

// steps returns a page from a heading on.
func (o *operator) steps(page, heading string) string {
	o.T.Helper()
	_, text, found := strings.Cut(reference.ManualPage(o.T, page), "# "+heading+"\n")
	if !found {
		o.T.Fatalf("%s has no heading %q", page, heading)
	}
	return text
}

func (o *operator) block(steps, words string) string {
	o.T.Helper()
	return reference.BlockWith(o.T, steps, words)
}

// command returns the first command with some beginning, from a sentence of the manual or from an output.
func (o *operator) command(text, beginning string) string {
	o.T.Helper()
	command := regexp.MustCompile(beginning + "[^`\n]*").FindString(text)
	if command == "" {
		o.T.Fatalf("no command begins with %q:\n%s", beginning, text)
	}
	return command
}

// paste runs blocks in one shell, and returns their output. In place of the program nats, a function prints the
// consumer's info, and notes any other command, which takes effect at the end.
func (o *operator) paste(blocks ...string) string {
	o.T.Helper()
	const functions = `relay() { "$0" "$@"; }
		nats() { if [ "$2" = info ]; then cat info.json; else echo "$@" >> nats.txt; fi; }
	`
	info, err := o.NC.RequestWithContext(o.T.Context(), "$JS.API.CONSUMER.INFO.OUTBOX.shipping", nil)
	o.Must(err)
	o.writeFile("info.json", string(info.Data))
	o.writeFile("nats.txt", "")
	self, err := os.Executable()
	o.Must(err)
	script := strings.Join(blocks, "\n")
	shell := exec.CommandContext(o.T.Context(), "sh", "-ec", functions+script, self)
	shell.Dir = o.dir
	shell.Env = rig.Relay{Limits: o.Limits, Env: o.variables()}.Command().Env
	output, err := shell.CombinedOutput()
	if err != nil || strings.Contains(string(output), "ERROR") {
		o.T.Fatalf("%s\n%v:\n%s", script, err, output)
	}
	noted, err := os.ReadFile(filepath.Join(o.dir, "nats.txt"))
	o.Must(err)
	for line := range strings.Lines(string(noted)) {
		o.runNATS(line)
	}
	return string(output)
}

func (o *operator) variables() []string {
	return []string{
		"PATH=" + os.Getenv("PATH"), "NATS_URL=" + o.NC.Opts.Servers[0], "DATABASE_URL=" + o.Database,
		"RELAY_SLOT=" + o.Slot, "RELAY_PUBLICATION=" + o.Publication,
		"CONSUMER_DATABASE_URL=" + o.Database, "RELAY_INBOX_URL=" + o.roleURL, "REFUNDS_DATABASE_URL=" + o.roleURL,
	}
}

func (o *operator) writeFile(name, text string) {
	o.T.Helper()
	o.Must(os.WriteFile(filepath.Join(o.dir, name), []byte(text), 0o600))
}

func (o *operator) runNATS(arguments string) {
	o.T.Helper()
	if strings.HasPrefix(arguments, "consumer rm OUTBOX shipping") {
		o.Must(o.JS.DeleteConsumer(o.T.Context(), "OUTBOX", "shipping"))
		return
	}
	flags, isEdit := strings.CutPrefix(arguments, "consumer edit OUTBOX shipping")
	if !isEdit {
		o.T.Fatalf("the test does not know the command nats %s", arguments)
	}
	consumer, err := o.JS.Consumer(o.T.Context(), "OUTBOX", "shipping")
	o.Must(err)
	config := consumer.CachedInfo().Config
	config.FilterSubject = ""
	config.FilterSubjects = strings.Fields(regexp.MustCompile(`--filter=?`).ReplaceAllString(flags, ""))
	_, err = o.JS.UpdateConsumer(o.T.Context(), "OUTBOX", config)
	o.Must(err)
}

// redeliver pastes the verify command of some steps, which must fail, and then the command that it prints.
func (o *operator) redeliver(steps string) (printed string) {
	o.T.Helper()
	report := o.paste("! " + o.command(steps, "relay verify --inbox-url"))
	printed = o.command(report, "relay inbox redeliver")
	o.paste(strings.NewReplacer("--inbox-url URL", `--inbox-url "$RELAY_INBOX_URL"`, "--dry-run", "").Replace(printed))
	return printed
}

// watch starts the watcher of the relay at path, or the present one. It returns the gauges of its first full check.
func (o *operator) watch(path string) (gauges map[string]float64) {
	o.T.Helper()
	addr, err := sandbox.FreeAddr(o.T.Context())
	o.Must(err)
	quick := limits.Set{Connect: sandbox.Patience, WatchPause: 200 * time.Millisecond}
	command := rig.Relay{Path: path, Limits: quick, Env: o.variables()}.Command("inbox", "watch", "--listen", addr)
	watcher, err := sandbox.StartProcess(o.T.Context(), command)
	o.Must(err)
	defer watcher.Close()
	sandbox.WaitFor(o.T, 2*harness.Limit, "the watcher has checked the service", func() (bool, error) {
		_, body, err := rig.Call(o.T.Context(), sandbox.Patience, http.MethodGet, "http://"+addr+"/metrics", "")
		if err != nil {
			return false, fmt.Errorf("%w\n%s", err, watcher.Tail())
		}
		gauges = rig.Metrics(body)
		_, counted := gauges["inbox_lost_effects"]
		return counted && gauges["inbox_unchecked_messages"] == 0, nil
	})
	return gauges
}

// expectAlerts demands that the conditions of just these alerts hold, for the watcher of the relay at path.
func (o *operator) expectAlerts(path string, want ...string) {
	o.T.Helper()
	g := o.watch(path)
	for alert, holds := range map[string]bool{
		"InboxEffectsLost":    g["inbox_lost_effects"]+g["inbox_unknown_effects"] > 0,
		"InboxFilterNarrowed": float64(time.Now().Unix())-g["inbox_filter_narrowed_timestamp_seconds"] < 3600,
		"InboxIDsForgotten":   g["inbox_forgotten_seconds"] > 0,
	} {
		if holds != slices.Contains(want, alert) {
			o.T.Fatalf("the condition of %s is %t: %v", alert, holds, g)
		}
	}
}
