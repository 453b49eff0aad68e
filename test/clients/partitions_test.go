package clients

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/reference"
)

// checklistFor returns the production checklist. As scaling.md says, the service's NATS permissions repeat its subjects
// for the consumer of each partition.
func checklistFor(t testing.TB, partitions int) string {
	t.Helper()
	ownSubject := regexp.MustCompile(`"\$JS\.[^"]*\.OUTBOX\.shipping[^"]*"`)
	return ownSubject.ReplaceAllStringFunc(reference.Checklist(t, nil), func(subject string) string {
		subjects := []string{subject}
		for i := range partitions {
			subjects = append(subjects, strings.Replace(subject, "shipping", fmt.Sprint("shipping-", i), 1))
		}
		return strings.Join(subjects, ", ")
	})
}

// withToken inserts a token after a subject's prefix, if the site has partitions.
func (s *site) withToken(subject, token string) string {
	if s.partitions == 0 {
		return subject
	}
	if subject == ">" {
		subject = "outbox.>"
	}
	prefix, rest, _ := strings.Cut(subject, ".")
	return prefix + "." + token + "." + rest
}

// partitioned returns the subject under which a relay would publish an event of an aggregate.
func (s *site) partitioned(subject, aggregate string) string {
	return s.withToken(subject, strconv.Itoa(outbox.PartitionOf(aggregate, max(s.partitions, 1))))
}

// template returns a subject with the token for the site's partitions.
func (s *site) template(subject string) string {
	return s.withToken(subject, fmt.Sprintf("{partition:%d}", s.partitions))
}

// withTemplates puts that token into a variable with the subjects of the handlers, and returns any other as it is.
func (s *site) withTemplates(variable string) string {
	list, isSubjects := strings.CutPrefix(variable, "SUBJECTS=")
	if !isSubjects {
		return variable
	}
	subjects := strings.Fields(list)
	for i, subject := range subjects {
		subjects[i] = s.template(subject)
	}
	return "SUBJECTS=" + strings.Join(subjects, " ")
}

// durables returns the names of the service's JetStream consumers.
func (s *site) durables() (names []string) {
	if s.partitions == 0 {
		return []string{"shipping"}
	}
	for i := range s.partitions {
		names = append(names, fmt.Sprint("shipping-", i))
	}
	return names
}

// durable returns the name of the JetStream consumer that gets the site's aggregate.
func (s *site) durable() string {
	names := s.durables()
	return names[outbox.PartitionOf(s.aggregate, len(names))]
}

// loops returns how many connections a replica has.
func (s *site) loops() int { return max(s.concurrency, s.partitions) }

// aggregateIn returns an aggregate of a partition.
func (s *site) aggregateIn(partition int) string {
	for i := 0; ; i++ {
		if aggregate := fmt.Sprint("order-", i); outbox.PartitionOf(aggregate, s.partitions) == partition {
			return aggregate
		}
	}
}

// Each partition has one event in work, and a further one waits behind it. All records have the service's name.
func partitionsRunAtOnce(s *site) {
	s.Exec(closeGate)
	for i := range s.partitions {
		s.publishOf(s.aggregateIn(i), fmt.Sprint(i, " first"), "waits at the gate")
		s.publishOf(s.aggregateIn(i), fmt.Sprint(i, " second"), "works")
	}
	replica := s.replica("TIMEOUT=3600", "ON_READY=1")
	s.Await(`(SELECT count(*) `+atTheGate+`) = $1`, s.partitions)
	s.expectRows(`SELECT id FROM effects`)
	s.Exec(openGate)
	s.awaitIdle()
	s.expectRows(`SELECT count(*)::text FROM effects`, strconv.Itoa(2*s.partitions))
	s.expectRows(`SELECT consumer FROM processed_events UNION SELECT consumer FROM inbox_horizons`, "shipping")
	s.expectRows(`SELECT durable FROM inbox_consumers WHERE consumer = 'shipping' ORDER BY 1`, s.durables()...)
	s.expectLines(replica, "told the probe", 1)
	config := s.awaitAcks().Config
	if config.MaxAckPending != 1 || config.Metadata[outbox.PartitionsKey] != strconv.Itoa(s.partitions) {
		s.T.Errorf("the consumer has the settings %+v", config)
	}
}

// The last partition is stuck before a repair's copy of an old id. The others go on, but the prune waits.
func pruneWaitsForEachPartition(s *site) {
	stuck := s.aggregateIn(s.partitions - 1)
	s.limitAge(time.Hour)
	s.Exec(inbox.DDL() + `;` + closeGate)
	s.Exec(oldIDs, "shipping", []string{"copy", "old"})
	s.publishOf(stuck, "stuck", "waits at the gate")
	repaired := event("copy")
	repaired.Header.Set(outbox.HeaderAggregateID, stuck)
	repaired.Header.Set(outbox.HeaderRepaired, "true")
	s.publishMsg(repaired)
	ids := fixture.EventIDs(1, 50)
	for _, id := range ids {
		s.publishOf(s.aggregateIn(0), id, "works")
	}
	replica := s.replica("PRUNE_HOURS=2", "TIMEOUT=3600", "WORK_MS=50")
	s.Await(`(SELECT count(*) FROM effects) = $1`, len(ids))
	s.expectLines(replica, "pruned ", 0)
	s.Exec(openGate)
	s.awaitLog(replica, "pruned 1 ids")
	s.awaitIdle()
	s.expectRows(`SELECT id FROM effects ORDER BY id`, append(ids, "stuck")...)
}

// A row and a dead letter are from the time of another number of partitions.
func leftoversOfAnotherNumber(s *site) {
	const former = "outbox.63.order.placed"
	s.Exec(inbox.DDL())
	s.requestRetry("OUTBOX", placed, "retried")
	s.hold("OUTBOX", s.aggregate, "held")
	s.Exec(`UPDATE inbox_dead SET subject = '` + former + `'; UPDATE inbox_held SET subject = '` + former + `'`)
	s.publish("new")
	s.replica()
	s.Await(`(SELECT count(*) FROM effects) = 3`)
	s.expectEffects("retried", "held", "new")
}

// Only one partition has acks, which is enough to tell that ids may be gone, or that the tables were dropped.
func acksOfOnePartition(s *site) {
	s.aggregate = s.aggregateIn(s.partitions - 1)
	s.publish("first")
	replica := s.replica()
	s.expectEffects("first")
	s.terminate(replica)
	s.Exec(`DELETE FROM processed_events; DELETE FROM inbox_horizons`)
	replica = s.replica()
	s.awaitLog(replica, ready)
	s.terminate(replica)
	s.expectRows(`SELECT consumer FROM inbox_horizons`)

	s.Exec(`DROP TABLE processed_events`)
	s.awaitLog(s.replica(), "a migration tool has dropped the inbox")
}

func filtersOfPartitions(s *site) {
	s.awaitLog(s.replica(), ready)
	upgraded := s.replica(withBothHandlers)
	for i, durable := range s.durables() {
		s.awaitLog(upgraded, fmt.Sprintf("nats consumer edit OUTBOX %s --filter=outbox.%d.order.placed", durable, i))
	}
}

// The consumers exist without the number, and NATS does not answer their update.
func refusedUpdateOfTheNumber(s *site) {
	s.partitions = 1
	s.impatientConsumer()
	s.NATSProxy.OnNATS(func(m sandbox.NATSMessage) sandbox.Action {
		if m.ToServer && strings.HasPrefix(m.Subject, "$JS.API.CONSUMER.CREATE.") {
			return sandbox.Drop
		}
		return sandbox.Forward
	})
	s.publish("first")
	replica := s.replica()
	s.expectEffects("first")
	s.awaitLog(replica, "is not marked for this replica's 1 partitions")
}

func concurrencyBesidePartitions(s *site) {
	s.publish("waiting")
	s.expectRefusal("concurrency: leave it out", "CONCURRENCY=2")
}
