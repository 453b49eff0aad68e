package workflow_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/relay/relay/internal/health/checkup"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// newApp returns an installation that relay setup has made with the defaults, but for the names that tests must not
// share.
func newApp(t *testing.T, flags string) *shop {
	t.Helper()
	w := harness.New(t, harness.Config{DDL: []string{"SELECT"}, NoSlot: true})
	s := &shop{World: w, t: t, url: w.Database, mapping: " --stream " + w.StreamName + " --subject " + w.Subject("{topic}")}
	s.Exec("DROP TABLE IF EXISTS outbox")
	if err := s.JS.DeleteStream(t.Context(), s.StreamName); err != nil {
		t.Fatal(err)
	}
	s.do("setup"+s.mapping+flags, 0, "next: relay run")
	return s
}

// check returns doctor's finding about a topic.
func (s *shop) check(flags, about string) (check checkup.DoctorCheck) {
	s.t.Helper()
	c := s.start("doctor --json" + flags)
	c.wait()
	var report checkup.DoctorReport
	if err := json.NewDecoder(strings.NewReader(c.String())).Decode(&report); err != nil {
		s.t.Fatal(err)
	}
	for _, check := range report.Checks {
		if check.About == about {
			return check
		}
	}
	return check
}

func TestDoctorTestsTheConstraint(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newApp(t, "")
	function := func(from, to string) func() {
		return func() {
			s.Exec(strings.ReplaceAll(s.text(`SELECT pg_get_functiondef(oid) FROM pg_proc WHERE proname ~ '^relay_can_store'`), from, to))
		}
	}
	inline := func(from, to string) func() {
		return func() {
			definition := s.text(`SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conname = 'relay_can_store'`)
			s.Exec("ALTER TABLE outbox DROP CONSTRAINT relay_can_store, ADD CONSTRAINT relay_can_store " + strings.ReplaceAll(definition, from, to))
		}
	}
	for _, step := range []struct {
		damage      func()
		flags, want string
	}{
		{inline("(nats|relay)", "(nats)"), "", "relay-position"},
		{inline("[[.LF.][.CR.]]'", "[\n\r]'"), "", "control characters"},
		{func() {}, " --check-function", "calls no function"},
		{function("[[.LF.][.CR.]]", "[[.LF.]]"), " --check-function", `accepts aggregate_id = "a\rb"`},
		{function("IMMUTABLE", "VOLATILE"), "", "does not test"},
	} {
		step.damage()
		found := s.check(step.flags, "table_check")
		if !strings.Contains(found.Text, step.want) {
			t.Fatalf("want %s, got %+v", step.want, found)
		}
		if step.want == "does not test" { // setup cannot tell either whether the constraint covers the subject
			s.do("setup", 0, "has a constraint that is not tested")
		}
		for statement := range strings.Lines(found.Fix) {
			s.Exec(statement)
		}
		if after := s.check(step.flags, "table_check"); !strings.HasSuffix(after.Text, "refuses malformed events and oversized payloads") {
			t.Fatalf("after the fix of %q: %+v", found.Text, after)
		}
	}
}
