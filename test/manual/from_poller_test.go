package manual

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
	"github.com/relay/relay/test/fixture"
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
	n, t := job.ExistingOutbox, job.T
	stopApplication, stopJob := startApplication(n), job.start()
	defer stopApplication()
	defer stopJob()
	awaitMore(n, "status = 'sent'", 20)
	if earlySetup {
		n.Expect(0, "relay setup"+jobFlags)
		awaitMore(n, fmt.Sprintf("status = 'sent' AND (payload->'n')::int > %d", n.Rows()), 20)
	}
	stopJob()

	// Whatever chance has left, the oldest rows end up leased, failed, and published without a mark, after newer ones were written.
	awaitMore(n, "status = 'pending'", 15)
	for _, last := range []fate{diesBeforeMarking, diesBeforePublishing, fails} {
		job.work(n.Conn, 2, func() fate { return last })
	}
	unsent, before := numbers(n, "status <> 'sent'"), n.Count()

	repair := pageCommands(t, "## Migrate")[0]
	if earlySetup {
		refusal := n.Expect(1, repair, "--yes")
		harness.Says(t, "the repair", refusal, "would duplicate")
		if n.Count() != before {
			t.Fatal("the refused repair has sent events")
		}
		if job.sendsIDs {
			followStep(n, printedSteps(refusal)...)
		} else {
			followStep(n, append(pageCommands(t, "### If the slot exists already"), repair+jobFlags)...)
		}
	} else {
		harness.Says(t, "the plan", followStep(n, repair+jobFlags), "by created_at")
	}
	stopRelay := startRelay(n)
	defer stopRelay()
	awaitMore(n, "true", 20)
	n.WaitConfirmed()

	rollback := pageCommands(t, "## Roll back")
	followStep(n, rollback[:2]...)
	stopRelay()
	resent := slices.Min(append(numbers(n, "status <> 'sent'"), n.Rows()+1))
	defer job.start()()
	followStep(n, rollback[2:]...)
	awaitMore(n, "true", 20)
	stopApplication()
	sandbox.WaitFor(t, harness.Limit, "the job has sent everything", func() (bool, error) { return len(numbers(n, "status <> 'sent'")) == 0, nil })

	// The page names two kinds of duplicates, both of a job without ids.
	job.checkStream(before, func(event int, byJobBefore bool) bool {
		return !job.sendsIDs && (byJobBefore && slices.Contains(unsent, event) || !byJobBefore && event >= resent)
	})
}

// checkStream compares the stream with the table. The job has stored the first messages, up to the switch. A job without ids also
// duplicates its own messages when a worker dies, which is not relay's doing.
func (j pollingJob) checkStream(switched int, mayRepeat func(event int, byJobBefore bool) bool) {
	t, copies, byRelay, last := j.T, map[int]int{}, map[int]bool{}, 0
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
	for _, event := range numbers(j.ExistingOutbox, "true") {
		if copies[event] == 0 {
			t.Errorf("event %d is lost", event)
		}
	}
	t.Logf("%d events in %d messages, %d of them relay's", len(copies), len(messages), len(byRelay))
}

// numbers returns the events whose rows meet a condition.
func numbers(n *fixture.ExistingOutbox, condition string) []int {
	n.T.Helper()
	rows, _ := n.Conn.Query(n.T.Context(), "SELECT (payload->'n')::int FROM outbox WHERE "+condition)
	all, err := pgx.CollectRows(rows, pgx.RowTo[int])
	if err != nil {
		n.T.Fatal(err)
	}
	return all
}

func awaitMore(n *fixture.ExistingOutbox, condition string, more int) {
	n.T.Helper()
	want := len(numbers(n, condition)) + more
	sandbox.WaitFor(n.T, harness.Limit, "more rows with "+condition, func() (bool, error) { return len(numbers(n, condition)) >= want, nil })
}

// startRelay runs a relay. stop returns once the slot is free.
func startRelay(n *fixture.ExistingOutbox) (stop func()) {
	ctx, cancel := context.WithCancel(n.T.Context())
	var log bytes.Buffer
	done := make(chan int)
	go func() { done <- app.Run(ctx, []string{"relay", "run", "--listen="}, &log, &log, n.Env) }()
	return sync.OnceFunc(func() {
		if cancel(); <-done != 0 || strings.Contains(log.String(), string(finding.SetupLost)) {
			n.T.Errorf("relay run:\n%s", &log)
		}
		n.WaitSlotFree()
	})
}

// pageCommands returns the commands in the code blocks under a heading of the page.
func pageCommands(t *testing.T, heading string) []string {
	t.Helper()
	page, err := os.ReadFile("../../docs/from-a-poller.md")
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

// followStep runs commands and statements, agrees to repairs, and returns the last command's output.
func followStep(n *fixture.ExistingOutbox, steps ...string) (output string) {
	n.T.Helper()
	for _, step := range steps {
		switch sql := psqlLine.ReplaceAllString(step, "$1"); {
		case human.IsSQL(sql):
			n.Exec(strings.ReplaceAll(sql, "'outbox_relay'", "'"+n.Slot+"'"))
		case strings.HasPrefix(step, "relay repair"):
			output = n.Expect(0, step, "--yes")
		default:
			output = n.Expect(0, step)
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
	for _, c := range []struct{ name, table, unsent string }{
		{"the job deletes its rows", classicTable, "true"},
		{"the status is a partition key", byStatus, "status <> 'sent'"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			sandbox.Long(t)
			steps := pageCommands(t, "### If "+c.name)
			n := newJobUser(t, c.table)
			n.Write(1)
			followStep(n, `relay repair --where "`+c.unsent+`"`+jobFlags)
			stopRelay := startRelay(n)
			defer stopRelay()
			n.Write(2)
			n.WaitConfirmed()
			followStep(n, steps[:2]...)
			n.Write(3)
			n.WaitConfirmed()
			stopRelay()
			n.Write(4)
			followStep(n, steps[2:]...)

			n.ExpectIDs([]string{n.ID(1), n.ID(2), n.ID(3)})
			left := numbers(n, c.unsent)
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
		happens func(*fixture.ExistingOutbox) // after the set-up and event 1
		refused bool
	}{
		{"the job has nothing left", func(n *fixture.ExistingOutbox) {
			publish(n, "events.order", "1", `{"n":1}`)
			n.Exec(`UPDATE outbox SET status = 'sent'`)
		}, true},
		{"the job deletes its rows", func(n *fixture.ExistingOutbox) {
			publish(n, "events.order", "1", `{"n":1}`)
			n.Exec(`DELETE FROM outbox`)
		}, true},
		{"others publish", func(n *fixture.ExistingOutbox) {
			publish(n, "events.order", "other", `{"n":1}`)
			n.Write(2)
			publish(n, "events.order", "", `{"n":3}`)
			n.Exec(`UPDATE outbox SET status = 'sent' WHERE id = 2`)
		}, false},
		{"a relay has led", func(n *fixture.ExistingOutbox) {
			n.Deliver()
			n.Write(2)
			publish(n, "events.order", "2", `{"n": 2}`)
		}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			sandbox.Long(t)
			n := newJobUser(t, numbered)
			n.Number = true
			n.Expect(0, "relay setup --fence none"+jobFlags)
			n.Write(1)
			c.happens(n)
			code, _, refusal := n.Paste(`relay repair --yes --wait 0s --where "status <> 'sent'"`)
			if strings.Contains(refusal, "would duplicate") != c.refused || (code != 0) != c.refused {
				t.Fatalf("exit %d: %s", code, refusal)
			}
			if c.refused {
				followStep(n, printedSteps(refusal)...)
				n.Write(2)
				n.Deliver()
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
	n.Expect(0, "relay setup"+jobFlags)
	n.Exec(`SELECT pg_drop_replication_slot($1)`, n.Slot)
	insert(`7, '2019-01-02', NULL, NULL`, `6, '2019-01-01', NULL, NULL`)
	harness.Says(t, "the plan", followStep(n, "relay repair --where true"), "first 5 from before", "the other 2 in the order of the commits")
	n.ExpectIDs([]string{"9", "1", "2", "3", "4", "7", "6"})
}

func TestFromPoller_DoctorNamesDifferences(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	n := newJobUser(t, strings.TrimSuffix(classicTable, ")")+`, available_at timestamptz DEFAULT now(), expires_at timestamptz)`)
	warns := func(exit int, want ...finding.Code) {
		t.Helper()
		fixes := n.Fixes(exit, "relay doctor --fence none"+jobFlags)
		for _, code := range []finding.Code{finding.RowsNotDue, finding.BodyDiffers} {
			if _, warned := fixes[code]; warned != slices.Contains(want, code) {
				t.Errorf("want %q, doctor reports %q", want, fixes)
			}
		}
	}
	n.Write(1)
	n.Exec(`UPDATE outbox SET locked_until = now() + interval '1 hour', expires_at = 'infinity'`)
	publish(n, "events.order", n.ID(1), `{ "n":1.0 }`)
	warns(3)

	n.Write(2)
	n.Exec(`UPDATE outbox SET available_at = now() + interval '14 days' WHERE id = $1`, n.ID(2))
	publish(n, "events.order", n.ID(2), `{"name": "order", "data": {"n": 2}}`)
	publish(n, "events.order", "it's another publisher's", `{}`)
	warns(3, finding.RowsNotDue, finding.BodyDiffers)
	n.Expect(0, "relay setup --fence none"+jobFlags)
	warns(0, finding.RowsNotDue, finding.BodyDiffers)
	n.Deliver()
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
			followStep(n, c.steps...)
			n.Write(1)
			n.Deliver()
			if m := n.Messages()[0]; (m.Header[outbox.HeaderID] != nil) != c.sent {
				t.Errorf("the headers are %v", m.Header)
			}
		})
	}
}

func TestLostStream_AdviceRestoresSettings(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	n := fixture.NewExistingOutbox(t, fixture.OtherTable{DDL: classicTable})
	n.Expect(0, "relay setup --max-age 7d --max-bytes 10000001 --duplicate-window 10m")
	if err := n.JS.DeleteStream(t.Context(), n.StreamName); err != nil {
		t.Fatal(err)
	}
	fix := n.Fixes(3, "relay doctor")[finding.StreamMissing]
	harness.Says(t, "status", n.Expect(3, "relay status --relay="), fix)
	harness.Says(t, "repair", n.Expect(1, "relay repair --yes"), fix)
	n.Expect(0, fix)
	if c := n.Stream().CachedInfo().Config; c.MaxAge != 7*24*time.Hour || c.MaxBytes != 10000001 || c.Duplicates != 10*time.Minute {
		t.Errorf("%s has created %+v", fix, c)
	}
}
