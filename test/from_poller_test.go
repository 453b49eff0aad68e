package test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/harness"
)

// A relay takes over from a polling job, and the job from the relay, by the commands of docs/from-a-poller.md.
func TestFromPoller(t *testing.T) {
	t.Parallel()
	for _, sendsIDs := range []bool{true, false} {
		for _, earlySetup := range []bool{true, false} {
			t.Run(fmt.Sprintf("ids=%t,early=%t", sendsIDs, earlySetup), func(t *testing.T) {
				t.Parallel()
				if ordinary := sendsIDs && !earlySetup; !ordinary {
					sandbox.Long(t)
				}
				migrateAndRollBack(pollingJob{newJobUser(t, classicTable), sendsIDs}, earlySetup)
			})
		}
	}
}

func migrateAndRollBack(job pollingJob, earlySetup bool) {
	n, t := job.existingOutbox, job.t
	stopApplication, stopJob := n.startApplication(), job.start()
	defer stopApplication()
	defer stopJob()
	n.awaitMore("status = 'sent'", 20)
	if earlySetup {
		n.expect(0, "relay setup"+jobFlags)
		n.awaitMore(fmt.Sprintf("status = 'sent' AND (payload->'n')::int > %d", n.rows()), 20)
	}
	stopJob()

	// Whatever chance has left, the oldest rows end up leased, failed, and published without a mark, after newer ones were written.
	n.awaitMore("status = 'pending'", 15)
	for _, last := range []fate{diesBeforeMarking, diesBeforePublishing, fails} {
		job.work(n.Conn, 2, func() fate { return last })
	}
	unsent, before := n.numbers("status <> 'sent'"), n.Count()

	repair := pageCommands(t, "## Migrate")[0]
	if earlySetup {
		refusal := n.expect(1, repair, "--yes")
		says(t, "the repair", refusal, "would duplicate")
		if n.Count() != before {
			t.Fatal("the refused repair has sent events")
		}
		if job.sendsIDs {
			n.follow(printedSteps(refusal)...)
		} else {
			n.follow(append(pageCommands(t, "### If the slot exists already"), repair+jobFlags)...)
		}
	} else {
		says(t, "the plan", n.follow(repair+jobFlags), "by created_at")
	}
	stopRelay := n.startRelay()
	defer stopRelay()
	n.awaitMore("true", 20)
	n.WaitConfirmed()

	rollback := pageCommands(t, "## Roll back")
	n.follow(rollback[:2]...)
	stopRelay()
	resent := slices.Min(append(n.numbers("status <> 'sent'"), n.rows()+1))
	defer job.start()()
	n.follow(rollback[2:]...)
	n.awaitMore("true", 20)
	stopApplication()
	sandbox.WaitFor(t, harness.Limit, "the job has sent everything", func() (bool, error) { return len(n.numbers("status <> 'sent'")) == 0, nil })

	// The page names two kinds of duplicates, both of a job without ids.
	job.checkStream(before, func(event int, byJobBefore bool) bool {
		return !job.sendsIDs && (byJobBefore && slices.Contains(unsent, event) || !byJobBefore && event >= resent)
	})
}

// checkStream compares the stream with the table. The job has stored the first messages, up to the switch. A job without ids also
// duplicates its own messages when a worker dies, which is not relay's doing.
func (j pollingJob) checkStream(switched int, mayRepeat func(event int, byJobBefore bool) bool) {
	t, copies, byRelay, last := j.t, map[int]int{}, map[int]bool{}, 0
	messages := j.Messages()
	events := make([]int, len(messages))
	for i, m := range messages {
		var body struct{ N int }
		if err := json.Unmarshal([]byte(m.Body), &body); err != nil {
			t.Fatal(err)
		}
		events[i] = body.N
		if copies[body.N]++; m.Position == "" {
			continue
		}
		if body.N <= last {
			t.Errorf("relay has sent event %d after %d", body.N, last)
		}
		if !slices.Equal(m.Header[outbox.HeaderID], []string{m.ID}) {
			t.Errorf("event %d has no %s", body.N, outbox.HeaderID)
		}
		byRelay[body.N], last = true, body.N
	}
	for i, event := range events {
		repeated := byRelay[event] && messages[i].Position == ""
		if repeated && !mayRepeat(event, i < switched) || j.sendsIDs && copies[event] > 1 {
			t.Errorf("event %d is duplicated", event)
		}
	}
	for _, event := range j.numbers("true") {
		if copies[event] == 0 {
			t.Errorf("event %d is lost", event)
		}
	}
	t.Logf("%d events in %d messages, %d of them relay's", len(copies), len(messages), len(byRelay))
}

// numbers returns the events whose rows meet a condition.
func (n *existingOutbox) numbers(condition string) []int {
	n.t.Helper()
	rows, _ := n.Conn.Query(n.t.Context(), "SELECT (payload->'n')::int FROM outbox WHERE "+condition)
	all, err := pgx.CollectRows(rows, pgx.RowTo[int])
	if err != nil {
		n.t.Fatal(err)
	}
	return all
}

func (n *existingOutbox) awaitMore(condition string, more int) {
	n.t.Helper()
	want := len(n.numbers(condition)) + more
	sandbox.WaitFor(n.t, harness.Limit, "more rows with "+condition, func() (bool, error) { return len(n.numbers(condition)) >= want, nil })
}

// startRelay runs a relay. stop returns once the slot is free.
func (n *existingOutbox) startRelay() (stop func()) {
	ctx, cancel := context.WithCancel(n.t.Context())
	var log bytes.Buffer
	done := make(chan int)
	go func() { done <- app.Run(ctx, []string{"relay", "run", "--listen="}, &log, &log, n.env) }()
	return sync.OnceFunc(func() {
		if cancel(); <-done != 0 || strings.Contains(log.String(), string(finding.SetupLost)) {
			n.t.Errorf("relay run:\n%s", &log)
		}
		n.WaitSlotFree()
	})
}

// pageCommands returns the commands in the code blocks under a heading of the page.
func pageCommands(t *testing.T, heading string) []string {
	t.Helper()
	page, err := os.ReadFile("../docs/from-a-poller.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "\n"+heading+"\n")
	section, _, _ = strings.Cut(section, "\n#")
	var commands []string
	for i, part := range strings.Split(section, "```") {
		if i%2 == 1 {
			commands = append(commands, printedSteps(part)...)
		}
	}
	if commands == nil {
		t.Fatalf("the page has no commands under %q", heading)
	}
	return commands
}

// printedSteps returns the lines of a text that are to be typed.
func printedSteps(text string) (steps []string) {
	for line := range strings.Lines(text) {
		line = strings.TrimPrefix(strings.TrimPrefix(strings.TrimSpace(line), "try: "), "in psql: ")
		if human.Typed(line) {
			steps = append(steps, line)
		}
	}
	return steps
}

var psqlLine = regexp.MustCompile(`^psql \S+ -c "(.*)"$`)

// follow runs commands and statements, agrees to repairs, and returns the last command's output.
func (n *existingOutbox) follow(steps ...string) (output string) {
	n.t.Helper()
	for _, step := range steps {
		switch sql := psqlLine.ReplaceAllString(step, "$1"); {
		case human.IsSQL(sql):
			n.Exec(strings.ReplaceAll(sql, "'outbox_relay'", "'"+n.Slot+"'"))
		case strings.HasPrefix(step, "relay repair"):
			output = n.expect(0, step, "--yes")
		default:
			output = n.expect(0, step)
		}
	}
	return output
}

// A DELETE would leave verify nothing to compare, and an UPDATE that moves a row would publish it again. So the page
// notes the ids while relay runs, and changes their rows only after its stop.
func TestFromPoller_RollbackWithNotedIDs(t *testing.T) {
	t.Parallel()
	const byStatus = `(id uuid, topic text NOT NULL, payload jsonb NOT NULL, status text NOT NULL DEFAULT 'pending',
			PRIMARY KEY (id, status)) PARTITION BY LIST (status);
		CREATE TABLE outbox_pending PARTITION OF outbox FOR VALUES IN ('pending');
		CREATE TABLE outbox_done PARTITION OF outbox FOR VALUES IN ('sent')`
	steps := section(t, manualPage(t, "from-a-poller.md"), "Roll back")
	quoted := func(beginning string) string {
		t.Helper()
		match := regexp.MustCompile("`(" + beginning + "[^`]*)`").FindStringSubmatch(steps)
		if match == nil {
			t.Fatalf("the steps quote no %s", beginning)
		}
		return match[1]
	}
	commands := pageCommands(t, "## Roll back")
	update, verify, dropSlot := psqlLine.ReplaceAllString(commands[0], "$1"), commands[1], commands[2]
	note := quoted("CREATE TABLE")
	for _, c := range []struct{ name, table, retire, unsent string }{
		{"the job deletes its rows", classicTable, quoted("DELETE FROM"), "true"},
		{"the status is a partition key", byStatus, update + " " + quoted("AND id"), "status <> 'sent'"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			sandbox.Long(t)
			n := newJobUser(t, c.table)
			n.write(1)
			n.follow(`relay repair --where "` + c.unsent + `"` + jobFlags)
			stopRelay := n.startRelay()
			defer stopRelay()
			n.write(2)
			n.WaitConfirmed()
			n.follow(note, verify)
			n.write(3)
			n.WaitConfirmed()
			stopRelay()
			n.write(4)
			n.follow(c.retire, dropSlot)

			n.ExpectIDs([]string{n.id(1), n.id(2), n.id(3)})
			left := n.numbers(c.unsent)
			slices.Sort(left)
			if !slices.Equal(left, []int{3, 4}) {
				t.Errorf("the job would send the events %v, want the two that were written after the ids were noted", left)
			}
		})
	}
}

// Only the messages of the table's own job make the repair refuse a slot that no relay has led.
func TestFromPoller_EarlySlot(t *testing.T) {
	t.Parallel()
	const numbered = `(id bigserial PRIMARY KEY, topic text NOT NULL, payload jsonb NOT NULL, status text NOT NULL DEFAULT 'pending')`
	for _, c := range []struct {
		name    string
		happens func(*existingOutbox) // after the set-up and event 1
		refused bool
	}{
		{"the job has nothing left", func(n *existingOutbox) {
			n.publish("events.order", "1", `{"n":1}`)
			n.Exec(`UPDATE outbox SET status = 'sent'`)
		}, true},
		{"the job deletes its rows", func(n *existingOutbox) {
			n.publish("events.order", "1", `{"n":1}`)
			n.Exec(`DELETE FROM outbox`)
		}, true},
		{"others publish", func(n *existingOutbox) {
			n.publish("events.order", "other", `{"n":1}`)
			n.write(2)
			n.publish("events.order", "", `{"n":3}`)
			n.Exec(`UPDATE outbox SET status = 'sent' WHERE id = 2`)
		}, false},
		{"a relay has led", func(n *existingOutbox) {
			n.deliver()
			n.write(2)
			n.publish("events.order", "2", `{"n": 2}`)
		}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			sandbox.Long(t)
			n := newJobUser(t, numbered)
			n.number = true
			n.expect(0, "relay setup --fence none"+jobFlags)
			n.write(1)
			c.happens(n)
			code, _, refusal := n.paste(`relay repair --yes --wait 0s --where "status <> 'sent'"`)
			if strings.Contains(refusal, "would duplicate") != c.refused || (code != 0) != c.refused {
				t.Fatalf("exit %d: %s", code, refusal)
			}
			if c.refused {
				n.follow(printedSteps(refusal)...)
				n.write(2)
				n.deliver()
				n.ExpectIDs([]string{"1", "2"})
			}
		})
	}
}

// Rows from before the slot go as the job would send them, and missing ones in the order of their commits.
func TestFromPoller_Order(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	n := newJobUser(t, `(id bigserial PRIMARY KEY, topic text NOT NULL DEFAULT 'order', payload jsonb NOT NULL DEFAULT '{}',
		created_at timestamptz NOT NULL, aggregate_id text, sequence bigint, attempts int)`)
	insert := func(rows ...string) {
		for _, row := range rows {
			n.Exec(`INSERT INTO outbox (id, created_at, aggregate_id, sequence) VALUES (` + row + `)`)
		}
	}
	insert(`9, '2020-01-01', NULL, NULL`, `2, '2020-01-02', NULL, NULL`, `1, '2020-01-02', NULL, NULL`,
		`4, '2020-01-03', 'a', 2`, `3, '2020-01-04', 'a', 1`)
	n.Exec(`UPDATE outbox SET attempts = 1 WHERE id = 9`)
	n.expect(0, "relay setup"+jobFlags)
	n.Exec(`SELECT pg_drop_replication_slot($1)`, n.Slot)
	insert(`7, '2019-01-02', NULL, NULL`, `6, '2019-01-01', NULL, NULL`)
	says(t, "the plan", n.follow("relay repair --where true"), "first 5 from before", "the other 2 in the order of the commits")
	n.ExpectIDs([]string{"9", "1", "2", "3", "4", "7", "6"})
}

func TestFromPoller_DoctorNamesDifferences(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	n := newJobUser(t, strings.TrimSuffix(classicTable, ")")+`, available_at timestamptz DEFAULT now(), expires_at timestamptz)`)
	warns := func(exit int, want ...finding.Code) {
		t.Helper()
		fixes := n.fixes(exit, "relay doctor --fence none"+jobFlags)
		for _, code := range []finding.Code{finding.RowsNotDue, finding.BodyDiffers} {
			if _, warned := fixes[code]; warned != slices.Contains(want, code) {
				t.Errorf("want %q, doctor reports %q", want, fixes)
			}
		}
	}
	n.write(1)
	n.Exec(`UPDATE outbox SET locked_until = now() + interval '1 hour', expires_at = 'infinity'`)
	n.publish("events.order", n.id(1), `{ "n":1.0 }`)
	warns(3)

	n.write(2)
	n.Exec(`UPDATE outbox SET available_at = now() + interval '14 days' WHERE id = $1`, n.id(2))
	n.publish("events.order", n.id(2), `{"name": "order", "data": {"n": 2}}`)
	n.publish("events.order", "it's another publisher's", `{}`)
	warns(3, finding.RowsNotDue, finding.BodyDiffers)
	n.expect(0, "relay setup --fence none"+jobFlags)
	warns(0, finding.RowsNotDue, finding.BodyDiffers)
	n.deliver()
	warns(0)
}

// Each command gives a new slot the id header. The replacement of a lost slot keeps what that had.
func TestNewSlot_IDHeader(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, c := range []struct {
		name  string
		steps []string
		sent  bool
	}{
		{"setup", []string{"relay setup" + jobFlags}, true},
		{"slot create", []string{"relay slot create", "relay setup --change-setup" + jobFlags}, true},
		{"repair", []string{"relay repair" + jobFlags}, true},
		{"repair of a lost slot", []string{
			"relay setup" + jobFlags,
			"UPDATE relay_state.slots SET value = value - 'id_header' WHERE section = 'setup'",
			"SELECT pg_drop_replication_slot('outbox_relay')",
			"relay repair",
		}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			n := newJobUser(t, classicTable)
			n.follow(c.steps...)
			n.write(1)
			n.deliver()
			if m := n.Messages()[0]; (m.Header[outbox.HeaderID] != nil) != c.sent {
				t.Errorf("the headers are %v", m.Header)
			}
		})
	}
}

func TestLostStream_AdviceRestoresSettings(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	n := newExistingOutbox(t, otherTable{ddl: classicTable})
	n.expect(0, "relay setup --max-age 7d --max-bytes 10000001 --duplicate-window 10m")
	if err := n.JS.DeleteStream(t.Context(), n.StreamName); err != nil {
		t.Fatal(err)
	}
	fix := n.fixes(3, "relay doctor")[finding.StreamMissing]
	says(t, "status", n.expect(3, "relay status --relay="), fix)
	says(t, "repair", n.expect(1, "relay repair --yes"), fix)
	n.expect(0, fix)
	if c := n.Stream().CachedInfo().Config; c.MaxAge != 7*24*time.Hour || c.MaxBytes != 10000001 || c.Duplicates != 10*time.Minute {
		t.Errorf("%s has created %+v", fix, c)
	}
}
