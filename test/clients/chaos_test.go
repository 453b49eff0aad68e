package clients

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// recordOrder makes the table of effects the independent record. An id is an aggregate and a number from 0, and its
// row notes how many effects of that aggregate had committed. The trigger also fails some attempts.
const recordOrder = `ALTER TABLE effects ADD earlier int; CREATE INDEX ON effects (split_part(id, ' ', 1));
	CREATE FUNCTION record() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
		ASSERT NEW.n % 23 <> 0, 'a dependency is down';
		SELECT count(*) INTO NEW.earlier FROM effects WHERE split_part(id, ' ', 1) = split_part(NEW.id, ' ', 1);
		RETURN NEW; END$$;
	CREATE TRIGGER record BEFORE INSERT ON effects FOR EACH ROW EXECUTE FUNCTION record()`

const (
	eventsForEachFault  = 60
	retriesForEachFault = 4
)

// Replicas in both languages and of different concurrency, or with partitions, share one service.
func TestSeededFaults(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	services := []program{python(t, "testdata/service.py"), typescript(t, "testdata/service.mts")}
	for round := range 4 {
		t.Run(fmt.Sprint("seed ", round), func(t *testing.T) { // the name seeds the generator
			t.Parallel()
			if round > 0 {
				sandbox.Full(t)
			}
			if found := runFaults(t, 10, 0, services...); found != (damage{}) {
				t.Errorf("%+v", found)
			}
		})
		t.Run(fmt.Sprint("partitions, seed ", round), func(t *testing.T) {
			t.Parallel()
			sandbox.Full(t)
			if found := runFaults(t, 10, 4, services...); found != (damage{}) {
				t.Errorf("%+v", found)
			}
		})
	}
}

func TestSeededFaultsNeedTheRuleOfTheFirstRow(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	for pattern, service := range map[string]program{
		"relay_inbox/_queues.py":                  python(t, "testdata/service.py"),
		"node_modules/relay-inbox/dist/queues.js": typescript(t, "testdata/service.mts"),
	} {
		file := filepath.Join(filepath.Dir(service.script), pattern)
		mutant := strings.Replace(read(t, file), "ORDER BY place LIMIT 1", "ORDER BY place DESC LIMIT 1", 1)
		mutant = strings.Replace(mutant, "DISTINCT ON (aggregate_id)", "", 1)
		if err := os.WriteFile(file, []byte(mutant), 0o600); err != nil {
			t.Fatal(err)
		}
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			if found := runFaults(t, 5, 0, service); found.misplaced == 0 {
				t.Errorf("the run does not notice: %+v", found)
			}
		})
	}
}

type damage struct{ lost, doubled, misplaced int }

// stormySite has servers and replicas that a run may kill.
type stormySite struct {
	*site
	random   *rand.Rand
	pg       *sandbox.Postgres
	broker   *sandbox.NATSProcess
	services []program
	replicas [3]*sandbox.Process
	numbers  map[int]int // of each aggregate's next event
	sent     int
}

// runFaults draws each kind of fault in turn, in a random order, while events are in work.
func runFaults(t *testing.T, faults, partitions int, services ...program) (found damage) {
	s := newStormySite(t, partitions, services)
	kinds := []func(){s.killReplica, s.stopReplica, s.freezeReplica, s.crashPostgres, s.crashNATS}
	for range faults / len(kinds) {
		for _, kind := range s.random.Perm(len(kinds)) {
			s.advance()
			kinds[kind]()
		}
	}
	s.awaitIdle()
	sandbox.WaitFor(t, 2*harness.Limit, "each dead letter has had its effect", func() (bool, error) {
		s.retryAll()
		return s.Text(`SELECT count(*) FROM inbox_dead`) == "0", nil
	})
	s.Must(s.Conn.QueryRow(t.Context(), `SELECT $1 - count(DISTINCT id), count(*) - count(DISTINCT id),
		count(*) FILTER (WHERE earlier <> split_part(id, ' ', 2)::int) FROM effects`, s.sent).
		Scan(&found.lost, &found.doubled, &found.misplaced))
	return found
}

func newStormySite(t *testing.T, partitions int, services []program) *stormySite {
	broker, err := sandbox.StartNATSProcess(t.Context(), sandbox.NATSConfig{SyncAlways: true})
	sandbox.Require(t, err)
	t.Cleanup(func() { _ = broker.Close() })
	pg := harness.OwnPostgres(t, nil)
	scene := fixture.NewScene(t, harness.Config{
		Postgres: pg, NATSURL: broker.URL(), NATSAddr: broker.Addr(), StreamName: "OUTBOX",
		DDL: []string{ownTables, recordOrder}, NoSlot: true,
	})
	s := &stormySite{
		site: &site{Scene: scene, concurrency: 8, partitions: partitions}, random: sandbox.Random(t),
		pg: pg, broker: broker, services: services, numbers: map[int]int{},
	}
	s.impatientConsumer()
	for i := range s.replicas {
		s.startReplica(i)
	}
	return s
}

func (s *stormySite) startReplica(i int) {
	s.service = s.services[s.random.IntN(len(s.services))]
	concurrency := []int{1, 3, 8}[i]
	if s.partitions > 0 {
		concurrency = 1
	}
	s.replicas[i] = s.replica(fmt.Sprint("CONCURRENCY=", concurrency), "WORK_MS=30", "TIMEOUT=3")
	s.awaitLog(s.replicas[i], ready)
}

// advance publishes more events, and returns when about half of them have their effects.
func (s *stormySite) advance() {
	for range eventsForEachFault {
		aggregate := s.sent/10 + s.random.IntN(6)
		s.publishOf(strconv.Itoa(aggregate), fmt.Sprint(aggregate, s.numbers[aggregate]), "works")
		s.numbers[aggregate]++
		s.sent++
	}
	s.requestRetries()
	sandbox.WaitFor(s.T, 2*harness.Limit, "the service advances", func() (bool, error) {
		return s.Text(`(SELECT count(*) FROM effects) >= $1`, s.sent-eventsForEachFault/2) == "true", nil
	})
}

// requestRetries adds dead letters, each of an aggregate of its own, and asks again for those whose retry has failed.
func (s *stormySite) requestRetries() {
	for range retriesForEachFault {
		s.requestRetry("OUTBOX", placed, fmt.Sprintf("retried-%d 0", s.sent))
		s.sent++
	}
	_, err := inbox.AskRetryAll(s.T.Context(), s.Conn, "shipping", nil)
	s.Must(err)
}

func (s *stormySite) killReplica() {
	i := s.random.IntN(len(s.replicas))
	s.Must(s.replicas[i].Kill())
	s.startReplica(i)
}

func (s *stormySite) stopReplica() {
	i := s.random.IntN(len(s.replicas))
	s.terminate(s.replicas[i])
	s.startReplica(i)
}

// freezeReplica wakes the replica when the others have done its work.
func (s *stormySite) freezeReplica() {
	replica := s.replicas[s.random.IntN(len(s.replicas))]
	s.Must(replica.Freeze(s.T.Context()))
	s.awaitIdle()
	s.advance()
	s.Must(replica.Thaw())
}

func (s *stormySite) crashPostgres() {
	harness.StopPostgres(s.T, s.pg, sandbox.Immediate)
	harness.StartPostgres(s.T, s.pg, s.World)
}

func (s *stormySite) crashNATS() {
	s.Must(s.broker.Kill())
	s.Must(s.broker.Start(s.T.Context()))
}
