package manual

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

const wholeSubjectFlags = " --stream EVENTS --subject '{subject}'"

// newWholeSubjectUser returns a user whose rows hold their whole subjects, after the delivery of one event.
func newWholeSubjectUser(t *testing.T, command string) *fixture.ExistingOutbox {
	t.Helper()
	n := newJobUser(t, strings.Replace(classicTable, "topic", "subject", 1))
	n.Values = `$id, 'events.order', $body`
	editStream(n, func(c *jetstream.StreamConfig) { c.MaxAge = 48 * time.Hour })
	followStep(n, command+wholeSubjectFlags)
	n.Write(1)
	n.Deliver()
	return n
}

func TestWholeSubject_DoctorChecksTheRows(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	n := newWholeSubjectUser(t, "relay repair")
	harness.Says(t, "doctor", doctorChecks(n, "relay doctor")["row_subjects"].Text, "takes the subjects of 1 row")
	n.Exec(`UPDATE outbox SET subject = 'billing.paid'`)
	f := doctorChecks(n, "relay doctor")["row_subjects"]
	if f.Code != finding.StreamSubjectsPartial || !strings.Contains(f.Text, "billing.paid") {
		t.Errorf("doctor reports %+v", f)
	}
}

func TestWholeSubject_LostStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	n := newWholeSubjectUser(t, "relay setup")
	shell := newTerminal(t)
	shell.env = append(shell.env, n.Env...)
	shell.must(n.JS.DeleteStream(t.Context(), n.StreamName))
	create := printedSteps(n.Fixes(3, "relay doctor")[finding.StreamMissing])[0]
	harness.Says(t, "setup", n.Expect(1, "relay setup"), create)
	harness.Says(t, "the reset", n.Expect(1, "relay setup --reset --yes"), create)
	harness.Says(t, "status", n.Expect(3, "relay status --relay="), create)
	if _, err := shell.try(create); err == nil {
		t.Fatal("the command runs without a prefix")
	}
	shell.paste("SUBJECT_PREFIX=events", create)
	if age := n.Stream().CachedInfo().Config.MaxAge; age != 48*time.Hour {
		t.Errorf("the new stream's max age is %s", age)
	}
	followStep(n, "relay setup", "relay repair")
	n.Write(2)
	n.Deliver()
	n.ExpectIDs([]string{n.ID(1), n.ID(2)})
}

// The stream has no message of another publisher at present, but it has another team's consumer.
func TestWholeSubject_ResetKeepsTheStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	n := newWholeSubjectUser(t, "relay repair")
	other, err := n.JS.CreateConsumer(t.Context(), n.StreamName, jetstream.ConsumerConfig{Durable: "other", FilterSubject: "events.other"})
	if err != nil {
		t.Fatal(err)
	}
	code, _, stderr := n.Paste("relay setup --reset --yes")
	if _, err := other.Info(t.Context()); code != 0 || err != nil || n.Count() != 0 {
		t.Errorf("exit %d, %d messages, the other consumer: %v\n%s", code, n.Count(), err, stderr)
	}
}

func TestWholeSubject_SetupWarnsOfAnotherRelay(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	n := newWholeSubjectUser(t, "relay repair")
	n.Exec(`CREATE TABLE second (LIKE outbox INCLUDING ALL)`)
	second := " --table second --publication second --slot " + sandbox.Name(t)
	harness.Says(t, "setup", n.Expect(0, "relay setup"+second+wholeSubjectFlags), "the events of another relay")
	n.Expect(0, "relay slot drop --force"+second)
}
