package manual

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// doctorChecks runs a doctor, and returns its findings by their topic.
func doctorChecks(n *fixture.ExistingOutbox, doctor string) map[string]finding.Finding {
	n.T.Helper()
	_, stdout, stderr := n.Paste(doctor, "--json")
	var report struct{ Checks finding.List }
	if err := json.Unmarshal([]byte(stdout), &report); err != nil {
		n.T.Fatalf("%s: %v\n%s", doctor, err, stderr)
	}
	checks := map[string]finding.Finding{}
	for _, f := range report.Checks {
		checks[f.About] = f
	}
	return checks
}

// expectDifferences checks in which parts doctor finds that the job's messages differ from relay's.
func expectDifferences(t *testing.T, checks map[string]finding.Finding, want string) {
	t.Helper()
	for _, about := range []string{"job_subject", "job_id", "body"} {
		if f, found := checks[about]; found != slices.Contains(strings.Fields(want), about) {
			t.Errorf("want the differences %q, but %s is %+v", want, about, f)
		}
	}
}

func editStream(n *fixture.ExistingOutbox, edit func(*jetstream.StreamConfig)) {
	n.T.Helper()
	config := n.Stream().CachedInfo().Config
	edit(&config)
	if _, err := n.JS.UpdateStream(n.T.Context(), config); err != nil {
		n.T.Fatal(err)
	}
}

func TestFromPoller_DoctorComparesTheWholeMessage(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const (
		uuid  = "0000000a-0000-4000-8000-000000000001"
		body  = `{"n":1}`
		table = `(id bigserial PRIMARY KEY, event_id uuid UNIQUE, message_id text, topic text, subject text, payload jsonb, whole text);
			INSERT INTO outbox VALUES (1, '` + uuid + `', 'm1', 'order', 'events.a.b', '{"n": 1}', '{"data": 1}')`
	)
	widened := func(c *jetstream.StreamConfig) {
		c.Subjects = append(c.Subjects, "outbox.>")
		c.AllowAtomicPublish = true
	}
	transforms := func(c *jetstream.StreamConfig) {
		c.SubjectTransform = &jetstream.SubjectTransformConfig{Source: "events.>", Destination: "events.v2.>"}
	}
	for _, c := range []struct {
		name, flags       string
		stream            func(*jetstream.StreamConfig)
		subject, id, body string
		differs, proposes string
	}{
		{
			"everything differs", "", nil, "events.a.b", uuid, `{"data":1}`,
			"job_subject job_id body", "--column id=event_id --column payload=whole --subject '{subject}'",
		},
		{"another id", " --subject '{subject}'", nil, "events.a.b", uuid, body, "job_id", "--column id=event_id"},
		{"an id that is not unique", " --subject '{subject}'", nil, "events.a.b", "m1", body, "job_id", ""},
		{"a numeric id", "", nil, "events.order.v1", "1", body, "job_subject", "--subject 'events.{topic}.v1'"},
		{"a widened stream", "", widened, "events.order", "1", body, "job_subject", "--subject 'events.{topic}'"},
		{"a subject from the code", " --column id=event_id", nil, "events.placed", uuid, body, "job_subject", ""},
		{"a topic from the code", " --column id=event_id", nil, "events.m1.placed", uuid, body, "job_subject", ""},
		{"the same number in another outbox", "", widened, "events.order", "1", `{"n":2}`, "", ""},
		{"a transform", " --column id=event_id --subject '{subject}'", transforms, "events.a.b", uuid, body, "", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			n := newJobUser(t, table)
			if c.stream != nil {
				editStream(n, c.stream)
			}
			publish(n, c.subject, c.id, c.body)
			publish(n, "events.other", "another publisher's", `{}`)
			checks := doctorChecks(n, "relay doctor --stream EVENTS"+c.flags)
			expectDifferences(t, checks, c.differs)
			first, _, _ := strings.Cut(c.differs, " ")
			fix := checks[first].Fix
			if widen := checks["subjects"].Fix; widen != "" && !strings.HasPrefix(widen, fix+"\n") {
				t.Errorf("the fix for the stream does not begin with %q:\n%s", fix, widen)
			}
			if (printedSteps(fix) != nil) != (c.proposes != "") || !strings.Contains(fix, c.proposes) {
				t.Fatalf("want the flags %q, got %q", c.proposes, fix)
			}
			if c.proposes == "" {
				return
			}
			expectDifferences(t, doctorChecks(n, fix), "")
			followStep(n, strings.Replace(fix, "doctor", "repair --where true", 1))
			if n.Count() != 2 {
				t.Error("with the proposed flags, the job's event is stored twice")
			}
		})
	}
}

func TestFromPoller_DoctorCorrectsAnEarlySetup(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	n := newJobUser(t, classicTable)
	n.Expect(0, "relay setup"+jobFlags)
	n.Write(1)
	publish(n, "events.v1.order", n.ID(1), `{"n":1}`)
	checks := doctorChecks(n, "relay doctor")
	expectDifferences(t, checks, "job_subject")
	followStep(n, printedSteps(checks["job_subject"].Fix)...)
	expectDifferences(t, doctorChecks(n, "relay doctor"), "")
}

func TestFromPoller_DoctorScansNoLargeTable(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	n := newJobUser(t, `(id bigint, topic text, payload text) WITH (fillfactor = 10);
		INSERT INTO outbox SELECT i, 'order', repeat('x', 500) FROM generate_series(1, 6000) i; ANALYZE outbox`) // a page each
	publish(n, "events.order", "6000", "another body")
	harness.Says(t, "doctor", doctorChecks(n, "relay doctor"+jobFlags)["body"].Text, "no index")
	n.Exec(`CREATE INDEX ON outbox (id)`)
	harness.Says(t, "doctor", doctorChecks(n, "relay doctor"+jobFlags)["body"].Text, "another body")
	n.Exec(`REVOKE SELECT ON outbox FROM ` + n.Role)
	expectDifferences(t, doctorChecks(n, "relay doctor"+jobFlags), "")
}
