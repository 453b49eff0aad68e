package compat

import (
	"context"
	"io"
	"net/http"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// The events of a probe.
const (
	earlier = "00000000-0000-4000-8000-000000000001" // than the slot
	stored  = "00000000-0000-4000-8000-000000000002"
	lost    = "00000000-0000-4000-8000-000000000003" // deleted from the stream
	pending = "00000000-0000-4000-8000-000000000004"
	poison  = "00000000-0000-4000-8000-000000000005"
)

type prober struct {
	*harness.World
	t      *testing.T
	binary string
	env    []string
	found  surface
}

// probe takes a binary through the life of an outbox, chosen so that the optional parts of its answers appear.
func probe(t *testing.T, binary string) surface {
	w := harness.New(t, harness.Config{ProductionTimeouts: true, DDL: []string{inbox.DDL()}, NoSlot: true})
	p := &prober{World: w, t: t, binary: binary, found: surface{}, env: []string{
		"DATABASE_URL=" + w.Database, "NATS_URL=" + w.NC.ConnectedUrl(), "RELAY_INBOX_URL=" + w.Database, "RELAY_CONSUMER=shipping",
		"RELAY_SLOT=" + w.Slot, "RELAY_PUBLICATION=" + w.Publication, "RELAY_STREAM=" + w.StreamName,
		"RELAY_SUBJECT=" + w.Subject("{topic}"),
	}}
	p.help()
	p.setUp()
	p.leading()
	p.stopped()
	return p.found
}

func (p *prober) help() {
	_, text, _ := p.exec("help")
	flags, variables := regexp.MustCompile(`(?m)^  (--[a-z-]+).*`), regexp.MustCompile(`\$[A-Z_]+`)
	for _, command := range regexp.MustCompile(`(?m)^  ([a-z]+(?: [a-z]+)?)  `).FindAllStringSubmatch(text, -1) {
		_, text, _ := p.exec(append(strings.Fields(command[1]), "--help")...)
		p.found.add("commands", strings.ReplaceAll(command[1], " ", "/"))
		for _, line := range flags.FindAllStringSubmatch(text, -1) {
			p.found.add("flags of "+command[1], line[1])
		}
		if names := variables.FindAllString(text, -1); names != nil {
			p.found.add("variables of "+command[1], names...)
		}
	}
}

func (p *prober) setUp() {
	p.do("", "version", "--json")
	p.do("with a bad value", "run", "--listen=", "--window=x")
	p.do("", "outbox ddl", "--json")
	p.do("without a table", "doctor", "--json")
	p.do("", "outbox create", "--json", "--payload-type=bytea")
	p.do("partitioned", "outbox create", "--json", "--table=by_day", "--partition-by=day")
	p.insert(earlier, "order.created", "{}")
	p.check(p.JS.DeleteStream(p.t.Context(), p.StreamName))
	p.do("", "stream create", "--json")
	p.do("", "slot create", "--json")
	p.do("", "setup", "--json")
	p.Exec(`INSERT INTO inbox_dead (consumer, event_id, stream, stream_sequence, subject, headers, payload, reason, attempts)
		VALUES ('shipping', $1, $2, 1, 'order.created', '{}', '', 'no address', 1)`, stored, p.StreamName)
}

func (p *prober) leading() {
	leader := p.StartProgram(p.binary, "run", "--listen=127.0.0.1:0")
	p.insert(stored, "order.created", "{}")
	p.WaitConfirmed()
	p.Exec(`SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = $1`, p.Slot) // for last_failure
	p.insert(lost, "order.created", "\xff")
	p.WaitConfirmed()
	consumer, err := p.Stream().CreateConsumer(p.t.Context(), jetstream.ConsumerConfig{Durable: "shipping"})
	p.check(err)
	first, err := consumer.Next()
	p.check(err)
	p.check(first.DoubleAck(p.t.Context()))
	for name := range first.Headers() {
		p.found.add("headers", name)
	}
	leader.WaitLog("url=http://")
	url := regexp.MustCompile(`url=(http://\S+)`).FindStringSubmatch(leader.Log())[1]
	p.routes(url)

	p.do("", "status", "--json", "--relay="+url, "--max-lag-seconds=120")
	p.do("", "doctor", "--json")
	p.do("against the checklist", "doctor", "--json", "--production")
	p.do("", "slot list", "--json")
	p.do("", "stream accept", "--json")
	p.do("that does not fit", "stream create", "--json", "--duplicate-window=1h")
	p.do("", "tail", "--json", "--no-follow")
	p.do("with bodies", "tail", "--json", "--no-follow", "--body")
	p.do("", "trace", stored, "--json", "--relay=")
	p.do("", "inbox dead", "--json")
	p.do("of one event", "inbox dead", "--json", "--event="+stored)
	p.do("with filters", "tail", "--json", "--no-follow", "--aggregate=order-1", "--subject-filter=>")
	p.do("", "inbox retry", "--json", "--all")
	p.do("", "inbox discard", "--json", "--event="+stored)
	p.do("of an event that is not dead", "inbox discard", "--event="+stored)
	p.do("with a consumer", "verify", "--json", "--effects")
	p.do("", "inbox redeliver", "--json")
	p.watcher()
	p.do("", "verify", "--json")
	p.do("", "repair", "--json", "--yes")
	p.do("", "outbox prune", "--json", "--older-than=24h")
	p.do("while in use", "slot drop")

	p.check(p.Stream().DeleteMsg(p.t.Context(), 2))
	p.do("with a missing event", "verify", "--json")
	p.WaitConfirmed() // verify has written WAL, and trace waits only briefly for the slot
	p.do("with a missing event", "trace", lost, "--json", "--relay=")
	p.do("as a dry run", "repair", "--json", "--dry-run")
	p.Exec(`DELETE FROM outbox WHERE id = $1`, lost)
	p.found.add("exit code of run after SIGINT", strconv.Itoa(leader.Stop()))
}

func (p *prober) stopped() {
	p.insert(pending, "order.created", "{}")
	p.do("without a leader", "status", "--json", "--relay=")
	p.do("with a pending event", "trace", pending, "--json", "--relay=")
	p.do("with a pending event", "verify", "--json", "--wait=0s")
	p.Exec(`ALTER TABLE outbox DROP CONSTRAINT IF EXISTS relay_can_store`)
	p.insert(poison, "a b", "{}")
	p.do("at a poison event", "run", "--listen=")
	p.Exec(`ALTER PUBLICATION ` + p.Publication + ` DROP TABLE outbox`)
	p.do("with an unpublished table", "run", "--listen=")

	p.Exec(`ALTER PUBLICATION ` + p.Publication + ` ADD TABLE outbox`)
	p.WaitSlotFree()
	p.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())`, p.Slot)
	p.do("", "slot drop", "--json")
	log := strings.TrimSpace(p.do("without a slot", "run", "--listen=", "--log-format=json"))
	p.found.addJSON(p.t, "keys of the last log line", log[strings.LastIndex(log, "\n")+1:])
}

func (p *prober) watcher() {
	if p.found["flags of inbox watch"] == nil {
		return
	}
	p.Exec(`INSERT INTO inbox_consumers VALUES ($1, 'shipping', 'shipping')`, p.StreamName)
	watcher := p.StartProgram(p.binary, "inbox", "watch", "--listen=127.0.0.1:0", "--inbox-url="+p.Database)
	watcher.WaitLog("url=http://")
	url := regexp.MustCompile(`url=(http://\S+)`).FindStringSubmatch(watcher.Log())[1]
	var metrics string
	sandbox.WaitFor(p.t, harness.Limit, "the watcher's first round", func() (bool, error) {
		_, metrics = p.get(url + "/metrics")
		return strings.Contains(metrics, "inbox_lost_effects"), nil
	})
	for _, series := range regexp.MustCompile(`(?m)^(inbox_\w+)\{.*\}`).FindAllStringSubmatch(metrics, -1) {
		p.found.add("labels of "+series[1], regexp.MustCompile(`\w+=`).FindAllString(series[0], -1)...)
	}
	media, _ := p.get(url + "/livez")
	p.found.add("routes of inbox watch", "/livez="+media)
	p.found.add("exit code of inbox watch after SIGTERM", strconv.Itoa(watcher.Terminate()))
}

func (p *prober) routes(url string) {
	// These parts appear once the leader has polled the catalogue and NATS.
	sandbox.WaitFor(p.t, harness.Limit, "the leader has polled both servers", func() (bool, error) {
		_, status := p.get(url + "/status")
		_, page := p.get(url + "/")
		return !regexp.MustCompile(`"(holder|slot_look|last_failure)": *null|"ready": *false|has not answered yet`).MatchString(status + page), nil
	})
	for _, path := range []string{"/", "/livez", "/readyz", "/status", "/status/history", "/metrics", "/runbook", "/trace"} {
		media, body := p.get(url + path + "?id=" + stored)
		if media != "" {
			p.found.add("routes", path+"="+media)
		}
		if media == "application/json" {
			p.found.addJSON(p.t, "keys of "+path, body)
		}
	}
	_, metrics := p.get(url + "/metrics")
	for _, m := range regexp.MustCompile(`(?m)^# TYPE (relay_\w+) (\w+)`).FindAllStringSubmatch(metrics, -1) {
		p.found.add("metrics", m[1]+"="+m[2])
	}
	labels := regexp.MustCompile(`(\w+)="([^"]*)"`)
	for _, series := range regexp.MustCompile(`(?m)^(relay_\w+)\{.*\}`).FindAllStringSubmatch(metrics, -1) {
		for _, label := range labels.FindAllStringSubmatch(series[0], -1) {
			item := label[1]
			if slices.Contains([]string{"code", "state", "status", "le"}, item) { // the others have names and versions as values
				item += "=" + label[2]
			}
			p.found.add("labels of "+series[1], item)
		}
	}
}

// get returns the media type and the body of an answer, or nothing unless its status is 200.
func (p *prober) get(url string) (media, body string) {
	request, err := http.NewRequestWithContext(p.t.Context(), http.MethodGet, url, nil)
	p.check(err)
	response, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: harness.Limit}).Do(request)
	p.check(err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		p.t.Logf("%s: %s, %v: %s", url, response.Status, err, text)
		return "", ""
	}
	media, _, _ = strings.Cut(response.Header.Get("Content-Type"), ";")
	return media, string(text)
}

func (p *prober) insert(id, topic, payload string) {
	p.Exec(`INSERT INTO outbox (id, topic, payload, aggregate_id, sequence) VALUES ($1, $2, $3, 'order-1', 1)`, id, topic, []byte(payload))
}

// do runs a command and adds its exit code and JSON keys. It passes over a command or flag that the binary's help lacks.
func (p *prober) do(situation, command string, args ...string) (stderr string) {
	offered := p.found["flags of "+command]
	if offered == nil || slices.ContainsFunc(args, func(arg string) bool {
		name, _, _ := strings.Cut(arg, "=")
		return strings.HasPrefix(name, "--") && !slices.Contains(offered, name)
	}) {
		return ""
	}
	code, stdout, stderr := p.exec(append(strings.Fields(command), args...)...)
	place := strings.TrimSpace("exit code of " + command + " " + situation)
	p.found.add(place, strconv.Itoa(code))
	if code != 0 {
		p.t.Logf("%s: %d\n%s", place, code, stderr)
	}
	if slices.Contains(args, "--json") {
		p.found.addJSON(p.t, "keys of "+command, stdout)
	}
	return stderr
}

func (p *prober) exec(args ...string) (code int, stdout, stderr string) {
	ctx, cancel := context.WithTimeout(p.t.Context(), sandbox.Stretch(harness.Limit))
	defer cancel()
	var out, errs strings.Builder
	cmd := exec.CommandContext(ctx, p.binary, args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = p.env, &out, &errs
	if err := cmd.Run(); cmd.ProcessState == nil || ctx.Err() != nil {
		p.t.Fatalf("relay %s: %v\n%s", strings.Join(args, " "), err, &errs)
	}
	return cmd.ProcessState.ExitCode(), out.String(), errs.String()
}

func (p *prober) check(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}
