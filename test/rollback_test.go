package test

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

	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
)

const listening = "--listen=127.0.0.1:0"

// rollbackScene is a scene whose server can be promoted from a backup, and whose stream has a second producer.
type rollbackScene struct {
	*scene
	pg *restorablePostgres
}

func newRollbackScene(t *testing.T) rollbackScene {
	t.Helper()
	pg := startRestorablePostgres(t)
	shared := func(c *jetstream.StreamConfig) { c.Subjects = append(c.Subjects, "other_"+c.Name+".>") }
	s := rollbackScene{newScene(t, harness.Config{Postgres: pg.Postgres, Stream: shared}), pg}
	s.deliverAudited(2)
	s.stop()
	return s
}

// publishAsOtherProducer stores an event of another cluster, whose slot has the same name.
func (s rollbackScene) publishAsOtherProducer() {
	s.t.Helper()
	sequence := s.lastSequence()
	m := nats.NewMsg("other_" + s.StreamName + ".paid")
	m.Header.Set(outbox.HeaderMsgID, fmt.Sprint("other-", sequence))
	position := outbox.Position{CommitLSN: pglogrepl.LSN(sequence)}
	m.Header.Set(outbox.HeaderPosition, outbox.FormatPosition(outbox.Origin{Slot: s.Slot, System: "7"}, position))
	_, err := s.JS.PublishMsg(s.t.Context(), m)
	s.must(err)
}

// rollBack publishes events in turns with another publisher, and promotes a copy of the server from before them. The
// copy has the slot. It returns the ids of the events.
func (s rollbackScene) rollBack(events int, between func()) []string {
	s.t.Helper()
	s.pg.keep(s.World)
	for range 2 {
		s.deliver(events / 2)
		between()
	}
	s.stop()
	s.pg.restore(s.World)
	s.pg.change(s.World, s.pg.Promote)
	s.Exec(`SELECT pg_switch_wal(); CREATE TEMP TABLE other (); DROP TABLE other; SELECT pg_switch_wal()`) // positions do not go back
	return eventIDs(s.written-events+1, s.written)
}

// pasteTail runs a tail command as a shell would, with nothing but the address of NATS, and returns its output.
func (s *scene) pasteTail(command string) string {
	s.t.Helper()
	words := strings.Fields(execute(s.t, ".", "sh", "-c", `printf '%s\n' `+withoutPlaceholder(command)))
	var out, errs strings.Builder
	if code := app.Run(s.Context(), words, &out, &errs, []string{"NATS_URL=" + s.NC.ConnectedUrl()}); code != 0 {
		s.t.Fatalf("%s exits with %d:\n%s", command, code, &errs)
	}
	return out.String()
}

// listed pastes the only tail command of a text, and returns the ids that it prints.
func (s rollbackScene) listed(text string) (ids []string) {
	s.t.Helper()
	commands := slices.Compact(regexp.MustCompile(`relay tail [^"\n]*`).FindAllString(text, -1))
	if len(commands) != 1 {
		s.t.Fatalf("want one tail command, got %q in:\n%s", commands, text)
	}
	for line := range strings.Lines(s.pasteTail(commands[0])) {
		var event struct{ ID string }
		s.must(json.Unmarshal([]byte(line), &event))
		ids = append(ids, event.ID)
	}
	return ids
}

func (s rollbackScene) lists(text string, want []string) {
	s.t.Helper()
	if got := s.listed(text); !slices.Equal(got, want) {
		s.t.Errorf("the command lists %d events %v, want %d: %v", len(got), got, len(want), want)
	}
}

// commandFromState builds the command from the answer to the reference's query.
func (s rollbackScene) commandFromState() string {
	s.t.Helper()
	query := reference.BlockWith(s.t, manualPage(s.t, "reference/repair.md"), "'rolled_back'")
	var r struct {
		First, Last      int
		Stream, Subjects string
	}
	s.must(s.Conn.QueryRow(s.t.Context(), strings.Replace(query, "outbox_relay", s.Slot, 1)).Scan(&r))
	return fmt.Sprintf("relay tail --json --stream %s --since %d --until %d --subject-filter '%s'", r.Stream, r.First, r.Last, r.Subjects)
}

// awaitRollbackTime waits until the relay exports a time of the last rollback that is at least so late, and returns it.
func (s rollbackScene) awaitRollbackTime(atLeast float64) (exported float64) {
	s.t.Helper()
	get := asks(s.t, s.relay.Log)
	gauge := regexp.MustCompile(`(?m)^relay_rollback_timestamp_seconds (\S+)`)
	sandbox.WaitFor(s.t, harness.Limit, "the time of the rollback is exported", func() (_ bool, err error) {
		_, metrics := get("/metrics")
		exported, err = strconv.ParseFloat(gauge.FindStringSubmatch(metrics)[1], 64)
		return exported >= atLeast, err
	})
	return exported
}

// nextSecond waits for the server's next second, which no earlier rollback can have for its time, and returns it.
func (s rollbackScene) nextSecond() float64 {
	s.t.Helper()
	next := s.clock().Unix() + 1
	s.await(`extract(epoch FROM clock_timestamp()) >= $1::bigint`, next)
	return float64(next)
}

// Each way of finding a rollback logs a command that lists its events and no others, and stores its time.
func TestRollbackIsListedAndExported(t *testing.T) {
	t.Parallel()
	dropSlot := func(s rollbackScene) { s.Exec(`SELECT pg_drop_replication_slot($1)`, s.Slot) }
	byLeader := func(s rollbackScene) string {
		s.relay = s.Start(auditOften, listening, healing)
		s.relay.WaitLog("code=events_rolled_back")
		return s.relay.Log()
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
			sandbox.FullExcept(t, "automatic repair")
			s := newRollbackScene(t)
			s.run(auditOften, listening)
			if never := s.awaitRollbackTime(0); never != 0 {
				t.Errorf("the time is %v before any rollback", never)
			}
			s.stop()
			for _, events := range []int{120, 4} { // the log has the ids of 100
				lost := s.rollBack(events, s.publishAsOtherProducer)
				began := s.nextSecond()
				log := find(s)
				says(t, "the log", log, fmt.Sprint("events=", events), "lists exactly those")
				s.deliver(1, auditOften, listening)
				s.lists(log, lost)

				found := s.awaitRollbackTime(began)
				s.awaitPage("/", "Delivering, but published events were rolled back.")
				s.awaitPage("/readyz", "ok")
				s.lists(s.MustDo("status"), lost)
				s.lists(s.commandFromState(), lost)
				s.stop()

				s.nextSecond()
				s.deliver(1, auditOften, listening)
				if again := s.awaitRollbackTime(began); again != found {
					t.Errorf("a restart has moved the time from %v to %v", found, again)
				}
				s.stop()
			}
		})
	}
}

// accept stores its comparison, after which no other would report the rollback.
func TestAcceptReportsARollback(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newRollbackScene(t)
	lost := s.rollBack(4, s.publishAsOtherProducer)
	s.loseSlot(1)
	_, _, log := s.Do("accept", "--yes", "--only=true")
	s.lists(log, lost)
	_, status, _ := s.Do("status")
	says(t, "status", status, "has rolled back 4 stored events")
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
				s.rollBack(4, func() { s.publishOthers(1) })
			},
			"it includes 1 message of other publishers",
		},
		"a message is gone": {
			func(s rollbackScene) {
				s.rollBack(4, func() {})
				s.must(s.Stream().DeleteMsg(s.t.Context(), 3))
			},
			"it omits any rolled-back event whose message has left the stream",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newRollbackScene(t)
			c.rollBack(s)
			_, _, log := s.Do("repair", "--dry-run", "--wait=0s")
			says(t, "the log", log, "the command's list is not exact: "+c.caution)
		})
	}
}

// The slot survives, so nothing stops the application, and its sequence issues the first rolled-back id again.
func TestListOfARollbackWarnsOfReissuedIDs(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := startRestorablePostgres(t)
	s := newScene(t, harness.Config{Postgres: pg.Postgres, DDL: []string{serialTable}})
	s.writeSerial("kept")
	s.run()
	s.stop()
	pg.keep(s.World)
	for range 3 {
		s.writeSerial("rolled_back")
	}
	s.run()
	s.stop()
	pg.restore(s.World)
	pg.change(s.World, pg.Promote)
	s.Exec(`SELECT setval('outbox_id_seq', 1), pg_switch_wal()`)
	s.writeSerial("reissued")
	s.relay = s.Start(auditOften, "--on-poison=park")
	s.relay.WaitLog("code=events_rolled_back events=2")
	says(t, "the log", s.relay.Log(), "not exact: it can omit rolled-back events whose ids new rows have taken")
}
