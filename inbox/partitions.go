package inbox

import (
	"context"
	"fmt"
	"maps"
	"strconv"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/outbox"
)

// CreatePartitions creates or updates a consumer for each partition of a stream, and returns them for
// Config.Partitions. subject is relay's --subject, which must have a partition as one of its tokens:
// "outbox.{partition:16}.{topic}". Replace a column by one of its values, or by a wildcard, to consume only these
// events.
//
// base is usually [ConsumerConfig]. Each consumer gets its filter, and base's name with its number: shipping-0,
// shipping-1.
//
// Because it updates, an old replica that starts during a rollout restores its own filter, and JetStream then skips the
// events that only the new filter matches. If a service's subjects can change, use [Serve], which never narrows one.
func CreatePartitions(
	ctx context.Context, stream jetstream.Stream, base jetstream.ConsumerConfig, subject string,
) ([]jetstream.Consumer, error) {
	configs, err := partitionConfigs(base, subject)
	if err != nil {
		return nil, err
	}
	var all []jetstream.Consumer
	for _, c := range configs {
		consumer, err := stream.CreateOrUpdateConsumer(ctx, c)
		if err != nil {
			return nil, fmt.Errorf("create consumer %q for %s: %w", c.Durable, c.FilterSubject, err)
		}
		all = append(all, consumer)
	}
	return all, nil
}

// partitionConfigs returns a copy of base for each partition of a subject template, with that partition's filter, and
// its number at the end of the name. The metadata of each has the number of partitions.
func partitionConfigs(base jetstream.ConsumerConfig, subject string) ([]jetstream.ConsumerConfig, error) {
	filters, err := outbox.PartitionFilters(subject)
	if err != nil {
		return nil, err
	}
	if base.Durable == "" || base.FilterSubject != "" || len(base.FilterSubjects) > 0 {
		return nil, configError("the base of partitions needs a durable name, and no filter: the subject gives that")
	}
	metadata := map[string]string{} // a copy, because the map of base is the caller's
	maps.Copy(metadata, base.Metadata)
	metadata[outbox.PartitionsKey] = strconv.Itoa(len(filters))
	base.Metadata = metadata
	var all []jetstream.ConsumerConfig
	for i, filter := range filters {
		c := base
		c.Name = ""
		c.Durable = base.Durable + "-" + strconv.Itoa(i)
		c.FilterSubject = filter
		all = append(all, c)
	}
	return all, nil
}
