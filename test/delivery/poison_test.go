package delivery

import (
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// A subject that the stream does not take is poison, and named at once. The stream is asked again before an event is called that: it
// may have learned the subject, or a larger size, while the relay runs.
func TestPoisonIsJudgedByThePresentStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{
		DDL: textOutbox(), Flags: []string{"--subject={topic}"}, Stream: func(s *jetstream.StreamConfig) { harness.Window100ms(s); s.MaxMsgSize = 10_000 },
	})
	r := &rows{t: t, w: w}
	const sql = `INSERT INTO outbox (id, topic, payload) VALUES ($1, $2, repeat('x', $3))`
	relay := w.Start()
	r.put(sql, w.Subject("a"), 10)
	w.ExpectIDs(r.good)

	config := w.Stream().CachedInfo().Config
	config.MaxMsgSize, config.Subjects = 50_000, append(config.Subjects, w.StreamName+"-late")
	if _, err := w.JS.UpdateStream(t.Context(), config); err != nil {
		t.Fatal(err)
	}
	r.put(sql, w.StreamName+"-late", 10)
	r.put(sql, w.Subject("a"), 20_000)
	w.ExpectIDs(r.good)
	if n := warnings(relay); n > 0 {
		t.Errorf("%d warnings", n)
	}

	id := r.id()
	w.Exec(sql, id, w.StreamName+"-never", 10)
	r.halted(relay, id, "stream "+w.StreamName+" takes "+strings.Join(config.Subjects, ", ")+" only")
	r.put(sql, w.Subject("a"), 10)
	r.rest()
}

// One line leaves out all that can never be stored of a transaction, however much it is and whatever the ids hold. It is run by a shell
// as it is printed.
func TestSkipEvent_WholeTransaction(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms, DDL: []string{`CREATE TABLE outbox (id text, topic text, payload text)`}})
	hostile := []string{`it's "quoted"`, "two\nlines", "$(touch /tmp/owned) `false` $HOME", "a  b; exit 9", `\`}
	w.Exec(`INSERT INTO outbox SELECT 'good-1', 'a', ''`)
	w.Exec(`INSERT INTO outbox SELECT CASE WHEN i % 1000 = 0 THEN 'good-' || 1 + i / 1000 ELSE 'bad-' || i END,
		CASE WHEN i % 1000 = 0 THEN 'a' ELSE 'a b' END, '' FROM generate_series(1, 3000) i`)
	w.Exec(`INSERT INTO outbox SELECT id, 'a b', '' FROM unnest($1::text[]) id`, hostile)
	w.Exec(`INSERT INTO outbox SELECT 'good-5', 'a', ''`)

	good := []string{"good-1", "good-2", "good-3", "good-4", "good-5"}
	var flags []string
	skipped := 0
	for _, want := range []struct {
		stored int
		texts  []string
	}{
		{1, []string{`halted at event id="bad-1"`, "2997 events of its transaction cannot", `id="bad-2"`, "and 2987 more"}},
		{4, []string{`id="it's \"quoted\""`, "5 events of its transaction cannot", `id="two\nlines"`}},
	} {
		relay := w.Start(append(flags, "--window=100")...)
		harness.Exits(t, relay, 4)
		skipped += leftOut(t, relay)
		for _, text := range want.texts {
			if log := relay.Log()[strings.LastIndex(relay.Log(), "\nrelay: "):]; !strings.Contains(log, text) {
				t.Errorf("the last word does not have %s:\n%s", text, log)
			}
		}
		w.ExpectIDs(good[:want.stored])
		line := regexp.MustCompile(`(?m)^  try: relay run (.*)$`).FindStringSubmatch(relay.Log())
		if line == nil {
			t.Fatal("no line to type")
		}
		// The check below wants a word for each flag's value.
		pairs := strings.Replace(fixture.WithoutPlaceholder(line[1]), " --listen=", "", 1)
		typed, err := exec.CommandContext(t.Context(), "sh", "-c", `printf '%s\0' `+pairs).Output() //nolint:gosec // that is the test
		if err != nil {
			t.Fatal(err)
		}
		flags = append(flags, strings.Split(strings.TrimSuffix(string(typed), "\x00"), "\x00")...)
	}
	for i, word := range flags {
		if strings.HasPrefix(word, "--") != (i%2 == 0) {
			t.Errorf("word %d is neither a flag nor its value: the shell made %q", i, flags)
		}
	}
	relay := w.Start(flags...)
	w.ExpectIDs(good)
	w.WaitConfirmed()
	harness.Stopped(t, relay)
	if skipped += leftOut(t, relay); skipped != 2997+len(hostile) {
		t.Errorf("%d events are in the logs as skipped", skipped)
	}
	if slices.Contains(strings.Fields(relay.Log()), "broken") {
		t.Error("the order counts as broken")
	}
}

// The constraint of earlier releases accepts header names that the client library refuses. Every command names such a
// header, the printed line gets past it, and doctor's statement updates the constraint.
func TestPoisonHeaderName(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{})
	w.Exec(fixture.TakeAnything + `, ADD CONSTRAINT relay_can_store CHECK (NOT jsonb_path_exists(headers,
		'$.keyvalue() ? (@.key like_regex "^(nats|relay)-" flag "i" || !(@.key like_regex "^[!-9;-~]+$"))'))`)
	const sql = `INSERT INTO outbox (id, topic, payload, headers) VALUES ($1, 'h', '{}', '{"@type": "x"}')`
	const named = `header name "@type"`
	r := &rows{t: t, w: w}
	id := r.id()
	w.Exec(sql, id)
	r.halted(w.Start(), id, named)
	_, doctor, _ := w.Do("doctor")
	harness.Says(t, "doctor", strings.Join(strings.Fields(doctor), " "), named, "of an earlier release")
	r.put(fixture.InsertSQL)
	relay := w.Start(r.flags()...)
	w.ExpectIDs(r.good)
	_, verify, _ := w.Do("verify")
	harness.Says(t, "verify", strings.Join(strings.Fields(verify), " "), named)
	harness.Stopped(t, relay)

	if strings.Contains(doctor, "ADD CONSTRAINT") {
		t.Errorf("doctor recommends a constraint that a row violates:\n%s", doctor)
	}
	w.Exec(`UPDATE outbox SET headers = NULL`)
	_, doctor, _ = w.Do("doctor")
	fixture.TypeInto(t, w, regexp.MustCompile(`DO \$.* DROP CONSTRAINT .*`).FindString(doctor))
	if _, err := w.Conn.Exec(t.Context(), sql, r.id()); err == nil || !strings.Contains(err.Error(), outbox.CheckName) {
		t.Errorf("the updated constraint accepts the header: %v", err)
	}
	if _, doctor, _ = w.Do("doctor"); strings.Contains(doctor, "ADD CONSTRAINT") {
		t.Errorf("doctor still wants an update:\n%s", doctor)
	}
}

// leftOut returns how many events the log has as skipped: it names the first ones, and counts the others.
func leftOut(t *testing.T, relay *harness.Relay) int {
	t.Helper()
	n := harness.Lines(relay.Log(), "event skipped as told")
	for _, more := range regexp.MustCompile(`code=event_left_out events=(\d+)`).FindAllStringSubmatch(relay.Log(), -1) {
		events, err := strconv.Atoi(more[1])
		if err != nil {
			t.Fatal(err)
		}
		n += events
	}
	return n
}
