package commands

import (
	"regexp"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

// After a halt doctor reports why no relay runs: it checks the pending rows.
func TestDoctorSeesPoison(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, more := range []string{"", "--partition-by day"} {
		w := newWorld(t, strings.Fields(more)...)
		w.insert(3)
		if got := relay(t, w.env, "doctor"); got.code != exitOK {
			t.Errorf("%s all rows are good: %+v", more, got)
		}
		w.exec(`ALTER TABLE outbox DROP CONSTRAINT ` + outbox.CheckName)
		w.exec(`INSERT INTO outbox (id, topic, payload) VALUES ('7b1c9f3e-0000-4000-8000-1234567890ab', 'a b', '{}')`)
		halted := relay(t, w.env, "run --listen=")
		if halted.code != exitPoison {
			t.Fatalf("%+v", halted)
		}
		for _, command := range []string{"doctor", "status"} {
			got := relay(t, w.env, command)
			text := strings.Join(strings.Fields(got.stdout), " ")
			line := regexp.MustCompile(`relay run --skip-event '[^']+'`).FindString(halted.stderr)
			if got.code != exitVerdict || line == "" || !strings.Contains(text, line) ||
				!strings.Contains(text, `a relay halts at event id="7b1c9f3e-0000-4000-8000-1234567890ab"`) {
				t.Errorf("%s %s: %+v", command, more, got)
			}
		}
	}
}

// Each kind of row gets the advice that helps it, and the statement that corrects a row names the column.
func TestPoisonAdviceNamesTheColumn(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	w.exec(`ALTER TABLE outbox DROP CONSTRAINT ` + outbox.CheckName)
	w.exec(`INSERT INTO outbox (id, topic, payload, headers) VALUES
		(gen_random_uuid(), 'a b', '{}', NULL), (gen_random_uuid(), 'a', '{}', '{"a b": "c"}'), (gen_random_uuid(), 'a', to_jsonb(repeat('x', 1 << 20)), NULL)`)
	halted := relay(t, w.env, "run --listen=")
	if halted.code != exitPoison || !strings.Contains(halted.stderr, "raise max_payload") || !strings.Contains(halted.stderr, "another --column") {
		t.Errorf("%+v", halted)
	}
	parking := w.start("run", "--listen=", "--on-poison=park")
	for _, column := range []string{"topic */", "headers */", "payload, unless"} {
		parking.waitFor(t, parking.log, "put the right value in place of "+column)
	}
}
