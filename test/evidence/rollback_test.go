package evidence

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pglogrepl"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
)

const listening = "--listen=127.0.0.1:0"

// rollbackScene is a scene whose server can be promoted from a backup, and whose stream has a second producer.
type rollbackScene struct {
	*fixture.Scene
	pg *restorablePostgres
}

func withOtherProducer(c *jetstream.StreamConfig) {
	c.Subjects = append(c.Subjects, "other_"+c.Name+".>")
}

func newRollbackScene(t *testing.T) rollbackScene {
	t.Helper()
	pg := startRestorablePostgres(t)
	s := rollbackScene{fixture.NewScene(t, harness.Config{Postgres: pg.Postgres, Stream: withOtherProducer}), pg}
	deliverAudited(s.Scene, 2)
	s.Stop()
	return s
}

// publishAsOtherProducer stores an event of another cluster, whose slot has the same name.
func (s rollbackScene) publishAsOtherProducer() {
	s.T.Helper()
	sequence := s.LastSequence()
	m := nats.NewMsg("other_" + s.StreamName + ".paid")
	m.Header.Set(outbox.HeaderMsgID, fmt.Sprint("other-", sequence))
	position := outbox.Position{CommitLSN: pglogrepl.LSN(sequence)}
	m.Header.Set(outbox.HeaderPosition, outbox.FormatPosition(outbox.Origin{Slot: s.Slot, System: "7"}, position))
	_, err := s.JS.PublishMsg(s.T.Context(), m)
	s.Must(err)
}

// rollBack publishes events in turns with another publisher, and promotes a copy of the server from before them. The
// copy has the slot. It returns the ids of the events.
func (s rollbackScene) rollBack(events int, between func()) []string {
	s.T.Helper()
	s.pg.keep(s.World)
	for range 2 {
		s.Deliver(events / 2)
		between()
	}
	s.Stop()
	s.pg.restore(s.World)
	s.pg.change(s.World, s.pg.Promote)
	s.Exec(`SELECT pg_switch_wal(); CREATE TEMP TABLE other (); DROP TABLE other; SELECT pg_switch_wal()`) // positions do not go back
	return fixture.EventIDs(s.Written-events+1, s.Written)
}

// listed pastes the only tail command of a text, and returns the ids that it prints.
func (s rollbackScene) listed(text string) (ids []string) {
	s.T.Helper()
	commands := slices.Compact(regexp.MustCompile(`relay tail [^"\n]*`).FindAllString(text, -1))
	if len(commands) != 1 {
		s.T.Fatalf("want one tail command, got %q in:\n%s", commands, text)
	}
	for line := range strings.Lines(s.PasteTail(commands[0])) {
		var event struct{ ID string }
		s.Must(json.Unmarshal([]byte(line), &event))
		ids = append(ids, event.ID)
	}
	return ids
}

func (s rollbackScene) lists(text string, want []string) {
	s.T.Helper()
	if got := s.listed(text); !slices.Equal(got, want) {
		s.T.Errorf("the command lists %d events %v, want %d: %v", len(got), got, len(want), want)
	}
}

// commandFromState builds the command from the answer to the reference's query.
func (s rollbackScene) commandFromState() string {
	s.T.Helper()
	query := reference.BlockWith(s.T, reference.ManualPage(s.T, "reference/repair.md"), "'rolled_back'")
	var r struct {
		First, Last      int
		Stream, Subjects string
	}
	s.Must(s.Conn.QueryRow(s.T.Context(), strings.Replace(query, "outbox_relay", s.Slot, 1)).Scan(&r))
	return fmt.Sprintf("relay tail --json --stream %s --since %d --until %d --subject-filter '%s'", r.Stream, r.First, r.Last, r.Subjects)
}

// awaitRollbackTime waits until the relay exports a time of the last rollback that is at least so late, and returns it.
func (s rollbackScene) awaitRollbackTime(atLeast float64) (exported float64) {
	s.T.Helper()
	get := harness.Asks(s.T, s.Relay.Log)
	gauge := regexp.MustCompile(`(?m)^relay_rollback_timestamp_seconds (\S+)`)
	sandbox.WaitFor(s.T, harness.Limit, "the time of the rollback is exported", func() (_ bool, err error) {
		_, metrics := get("/metrics")
		exported, err = strconv.ParseFloat(gauge.FindStringSubmatch(metrics)[1], 64)
		return exported >= atLeast, err
	})
	return exported
}

// nextSecond waits for the server's next second, which no earlier rollback can have for its time, and returns it.
func (s rollbackScene) nextSecond() float64 {
	s.T.Helper()
	next := serverClock(s.Scene).Unix() + 1
	s.Await(`extract(epoch FROM clock_timestamp()) >= $1::bigint`, next)
	return float64(next)
}

// Each way of finding a rollback logs a command that lists its events and no others, and stores its time.
func TestRollbackIsListedAndExported(t *testing.T) {
	t.Parallel()
	dropSlot := func(s rollbackScene) { s.Exec(`SELECT pg_drop_replication_slot($1)`, s.Slot) }
	byLeader := func(s rollbackScene) string {
		s.Relay = s.Start(fixture.AuditOften, listening, fixture.Healing)
		s.Relay.WaitLog("code=events_rolled_back")
		return s.Relay.Log()
	}
	for name, find := range map[string]func(rollbackScene) (log string){
		"automatic repair": func(s rollbackScene) string {
			dropSlot(s)
			return byLeader(s)
		},
		"manual repair": func(s rollbackScene) string {
			dropSlot(s)
			_, _, log := s.Do("repair", "--yes")
			return log
		},
		"surviving slot": byLeader,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name == "automatic repair" {
				sandbox.Raced(t)
			} else {
				sandbox.Full(t)
			}
			s := newRollbackScene(t)
			s.Run(fixture.AuditOften, listening)
			if never := s.awaitRollbackTime(0); never != 0 {
				t.Errorf("the time is %v before any rollback", never)
			}
			s.Stop()
			for _, events := range []int{120, 4} { // the log has the ids of 100
				lost := s.rollBack(events, s.publishAsOtherProducer)
				began := s.nextSecond()
				log := find(s)
				harness.Says(t, "the log", log, fmt.Sprint("events=", events), "lists exactly those")
				s.Deliver(1, fixture.AuditOften, listening)
				s.lists(log, lost)

				found := s.awaitRollbackTime(began)
				awaitPage(s.Scene, "/", "Delivering, but published events were rolled back.")
				awaitPage(s.Scene, "/readyz", "ok")
				s.lists(s.MustDo("status"), lost)
				s.lists(s.commandFromState(), lost)
				s.Stop()

				s.nextSecond()
				s.Deliver(1, fixture.AuditOften, listening)
				if again := s.awaitRollbackTime(began); again != found {
					t.Errorf("a restart has moved the time from %v to %v", found, again)
				}
				s.Stop()
			}
		})
	}
}

// A comparison stores a rollback first, and its entries afterwards. If it dies in between, the next comparison finds the
// same rollback, and must not begin the alert's hour again.
func TestRollbackThatIsFoundAgainKeepsItsTime(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newRollbackScene(t)
	s.rollBack(4, s.publishAsOtherProducer)
	lastChunk := s.Text(`SELECT max(id) FROM relay_state.ledger`)
	find := func() (storedTime string) {
		s.LoseSlot(0)
		harness.Says(t, "the repair", harness.Answer(s.World, "repair", "--yes"), "code=events_rolled_back events=4")
		return s.Text(`SELECT value -> 'rolled_back' ->> 'found' FROM relay_state.slots WHERE value ? 'rolled_back'`)
	}
	first := find()
	s.Exec(`DELETE FROM relay_state.ledger WHERE id > $1::text::bigint`, lastChunk)
	if again := find(); again != first {
		t.Errorf("the time has moved from %s to %s", first, again)
	}
}

// accept stores its comparison, after which no other would report the rollback.
func TestAcceptReportsARollback(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newRollbackScene(t)
	lost := s.rollBack(4, s.publishAsOtherProducer)
	s.LoseSlot(1)
	_, _, log := s.Do("accept", "--yes", "--only=true")
	s.lists(log, lost)
	_, status, _ := s.Do("status")
	harness.Says(t, "status", status, "has rolled back 4 stored events")
}

func TestInexactListOfARollbackSaysSo(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, c := range map[string]struct {
		rollBack func(rollbackScene)
		caution  string
	}{
		"another publisher on the slot's subjects": {
			func(s rollbackScene) {
				s.rollBack(4, func() { s.PublishOthers(1) })
			},
			"it includes 1 message of other publishers",
		},
		"a message is gone": {
			func(s rollbackScene) {
				s.rollBack(4, func() {})
				s.Must(s.Stream().DeleteMsg(s.T.Context(), 3))
			},
			"it omits any rolled-back event whose message has left the stream",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newRollbackScene(t)
			c.rollBack(s)
			_, _, log := s.Do("repair", "--dry-run", "--wait=0s")
			harness.Says(t, "the log", log, "the command's list is not exact: "+c.caution)
		})
	}
}

// The slot survives, so nothing stops the application, and its sequence issues the first rolled-back id again.
func TestListOfARollbackWarnsOfReissuedIDs(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := startRestorablePostgres(t)
	s := fixture.NewScene(t, harness.Config{Postgres: pg.Postgres, DDL: []string{serialTable}})
	writeSerial(s, "kept")
	s.Run()
	s.Stop()
	pg.keep(s.World)
	for range 3 {
		writeSerial(s, "rolled_back")
	}
	s.Run()
	s.Stop()
	pg.restore(s.World)
	pg.change(s.World, pg.Promote)
	s.Exec(`SELECT setval('outbox_id_seq', 1), pg_switch_wal()`)
	writeSerial(s, "reissued")
	s.Relay = s.Start(fixture.AuditOften, "--on-poison=park")
	s.Relay.WaitLog("code=events_rolled_back events=2")
	harness.Says(t, "the log", s.Relay.Log(), "not exact: it can omit rolled-back events whose ids new rows have taken")
}

// New rows have taken all rolled-back ids. A repair on the plan's comparison would account for their messages, and no
// rollback would ever be reported.
func TestPlanSaysToRenumberAndRepairAgain(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := harness.OwnPostgres(t, map[string]string{"track_commit_timestamp": "on"})
	s := numberedScene(t, pg, nil)
	deliver := func(events int) {
		writeNumbered(s, events)
		s.Run(fixture.NoAudit)
		s.Stop()
	}
	deliver(1)
	fixture.ChangeFor(t, pg.Backup, s)
	deliver(6)
	fixture.ChangeFor(t, pg.Restore)
	fixture.ChangeFor(t, pg.Promote, s)
	writeNumbered(s, 10)

	_, plan, _ := s.Do("repair") // nobody answers its question
	harness.Says(t, "the plan", plan, "answer no, and run relay repair again",
		"after a restore, check the consumers before the repair", "unless a row was only updated")
	for _, statement := range regexp.MustCompile(`(?m)^(SELECT setval|WITH ).*;$`).FindAllString(plan, -1) {
		fixture.TypeInto(t, s.World, statement)
	}
	harness.Says(t, "the second repair", harness.Answer(s.World, "repair", "--yes"), "code=events_rolled_back events=6 ")
	s.Expect(0, fixture.Reply{"stored": 11, "id_reused": 0}, "verify")
}
