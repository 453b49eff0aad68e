package commands

import (
	"encoding/json"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// outage is a set-up whose stream and subject are known only to PostgreSQL, which refuses connections. Its NATS user
// may use nothing but that stream.
type outage struct {
	*world
	postgres *sandbox.Proxy
}

func newOutage(t *testing.T) *outage {
	t.Helper()
	name := sandbox.Name(t)
	own := &server.SubjectPermission{Allow: []string{
		"$SYS.REQ.USER.INFO", "$JS.API.INFO", "$JS.API.*.*.PAY", "$JS.API.STREAM.MSG.GET.PAY", "pay.>",
	}}
	broker := sandbox.NATSServer(t, &server.Options{JetStream: true, Users: []*server.User{
		{Username: "relay", Password: "x", Permissions: &server.Permissions{Publish: own}},
	}})
	database, err := url.Parse(sandbox.Database(t))
	if err != nil {
		t.Fatal(err)
	}
	o := &outage{world: &world{t: t, slot: name, stream: "PAY"}, postgres: harness.Proxy(t, database.Host)}
	database.Host = o.postgres.Addr()
	o.env = []string{
		"DATABASE_URL=" + database.String(), "NATS_URL=nats://relay:x@" + broker.Addr().String(), "RELAY_SLOT=" + name, "RELAY_RELAY=",
	}
	o.must("setup --stream PAY --subject pay.{topic}")
	o.refuse(true)
	return o
}

func (o *outage) refuse(on bool) {
	o.t.Helper()
	if err := o.postgres.Refuse(o.t.Context(), on); err != nil {
		o.t.Fatal(err)
	}
}

// findings runs status or doctor, and returns the codes of its failures, and all its findings.
func (o *outage) findings(args string) (failures []finding.Code, all finding.List) {
	o.t.Helper()
	got := relay(o.t, o.env, args+" --json")
	var report struct{ Reasons, Checks finding.List }
	if err := json.Unmarshal([]byte(got.stdout), &report); err != nil || got.code != exitFailed {
		o.t.Fatalf("%s: %v: %+v", args, err, got)
	}
	all = slices.Concat(report.Reasons, report.Checks)
	for _, f := range all.From(finding.Fail) {
		failures = append(failures, f.Code)
	}
	return failures, all
}

func TestGuessedNamesAreNotJudged(t *testing.T) {
	t.Parallel()
	o := newOutage(t)
	for _, command := range []string{"status", "doctor"} {
		for flags, want := range map[string]finding.Code{
			"":                                       "",
			"--stream PAY":                           "",
			"--stream PAY --subject pay.{topic}":     "",
			"--stream PAY --subject another.{topic}": finding.StreamSubjects,
			"--stream OTHER":                         finding.NATSPermission,
			"--nats-url nats://relay:wrong@" + o.natsAddress(): finding.NATSUnreachable,
		} {
			failures, all := o.findings(command + " " + flags)
			onlyPostgres := slices.Equal(failures, []finding.Code{finding.PostgresUnreachable})
			if want == "" && !onlyPostgres || want != "" && !slices.Contains(failures, want) {
				t.Errorf("%s %s: want %q beside PostgreSQL's failure: %+v", command, flags, want, all)
			}
		}
		got := relay(t, o.env, command)
		shows(t, got, "not checked", "--stream")
		omits(t, got, "table public.outbox", "OUTBOX", "outbox.")
		shows(t, relay(t, o.env, command+" --stream PAY"), "0 messages")
	}
}

func (o *outage) natsAddress() string {
	_, address, _ := strings.Cut(o.env[1], "@")
	return address
}

func TestStatusWatchReadsTheSetupAfterAnOutage(t *testing.T) {
	t.Parallel()
	o := newOutage(t)
	watch := o.start("status", "--watch", "--interval=200ms", "--json")
	watch.waitFor(t, watch.out, string(finding.PostgresUnreachable))
	o.refuse(false)
	watch.waitFor(t, watch.out, `"name":"PAY"`)
}
