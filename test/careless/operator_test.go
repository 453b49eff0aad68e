package careless

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

// patience is how long the operator leaves a harmful setting in place if the service does not complain.
const patience = 3 * time.Second

func (r *round) take(s step) {
	r.log.Info("TEST: step", "action", s.action, "number", s.number, "running", r.supervisor.stop != nil)
	if s.action != dropPayloads && s.action != limitDelivery {
		r.write(s.writes)
	}
	durables := r.durables()
	chosen := durables[s.number%len(durables)]
	switch s.action {
	case goOn:
		r.startService()
	case catchUp:
		r.catchUp()
	case stopService:
		r.stopService()
	case restart:
		r.stopService()
		r.startService()
	case deleteAll:
		r.deleteConsumers(durables)
	case deleteOne:
		r.deleteConsumers([]string{chosen})
	case lowerWindow:
		r.edit(func(c *jetstream.ConsumerConfig) { c.MaxAckPending = min(c.MaxAckPending, 1+s.number) })
	case dropPayloads:
		r.editForAWhile(s.writes,
			func(c *jetstream.ConsumerConfig) { c.HeadersOnly = true },
			func(c *jetstream.ConsumerConfig) { c.HeadersOnly = false })
	case limitDelivery:
		r.limitDeliveries(s.writes, 2+s.number)
	case ackByHand:
		r.ackByHand(chosen)
	}
}

// deleteConsumers deletes JetStream consumers. While no service runs that would create them again, verify must name them.
func (r *round) deleteConsumers(durables []string) {
	r.supervisor.meddle(func() {
		reopen := r.supervisor.starts.close(r.t)
		defer reopen()
		for _, name := range durables {
			if err := r.stream.DeleteConsumer(r.t.Context(), name); !errors.Is(err, jetstream.ErrConsumerNotFound) {
				r.check(err)
			}
		}
	})
	if r.supervisor.stop != nil {
		return
	}
	missing := slices.DeleteFunc(r.durables(), func(name string) bool { return r.consumer(name) != nil })
	r.report(judgeMissing(missing, len(r.durables()), r.verify()))
}

// consumer returns a JetStream consumer, or nil if it is deleted.
func (r *round) consumer(durable string) jetstream.Consumer {
	consumer, err := r.stream.Consumer(r.t.Context(), durable)
	if errors.Is(err, jetstream.ErrConsumerNotFound) {
		return nil
	}
	r.check(err)
	return consumer
}

// edit changes the service's consumers that exist.
func (r *round) edit(change func(*jetstream.ConsumerConfig)) {
	for _, name := range r.durables() {
		consumer := r.consumer(name)
		if consumer == nil {
			continue
		}
		config := consumer.CachedInfo().Config
		change(&config)
		_, err := r.stream.UpdateConsumer(r.t.Context(), config)
		r.check(err)
	}
}

// editForAWhile lets the service run with a harmful setting until it complains. It need not complain: the judge asks
// only what has become of the events.
func (r *round) editForAWhile(writes []transaction, change, undo func(*jetstream.ConsumerConfig)) {
	r.supervisor.meddle(func() {
		before := r.supervisor.refusals.Load()
		r.edit(change)
		r.write(writes)
		r.startService()
		_ = sandbox.Until(r.t.Context(), patience, "a refusal", func() (bool, error) {
			return r.supervisor.refusals.Load() > before || r.idle(), nil
		})
		r.edit(undo)
	})
}

// limitDeliveries sets MaxDeliver for a while. JetStream may then give up any event that it has not seen acked.
func (r *round) limitDeliveries(writes []transaction, limit int) {
	durables := r.durables()
	ackFloors := make([]uint64, len(durables))
	for i, name := range durables {
		if consumer := r.consumer(name); consumer != nil {
			ackFloors[i] = consumer.CachedInfo().AckFloor.Stream
		}
	}
	r.editForAWhile(writes,
		func(c *jetstream.ConsumerConfig) { c.MaxDeliver = limit },
		func(c *jetstream.ConsumerConfig) { c.MaxDeliver = -1 })
	var sequence uint64
	for _, e := range r.record.events {
		if !e.committed {
			continue
		}
		sequence++
		if sequence > ackFloors[outbox.PartitionOf(cmp.Or(e.aggregate, e.id), len(durables))] {
			e.mayBeSkipped = true
		}
	}
}

// ackByHand does what "nats consumer next" does, if the consumer has a message and is not pinned to the service.
func (r *round) ackByHand(durable string) {
	r.stopService()
	consumer := r.consumer(durable)
	if consumer == nil {
		return
	}
	group := consumer.CachedInfo().Config.PriorityGroups[0]
	batch, err := consumer.Fetch(1, jetstream.FetchPriorityGroup(group), jetstream.FetchMaxWait(time.Second))
	r.check(err)
	for m := range batch.Messages() {
		r.record.find(m.Headers().Get(outbox.HeaderMsgID)).mayBeSkipped = true
		r.check(m.DoubleAck(r.t.Context()))
	}
}
