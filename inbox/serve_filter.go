package inbox

import (
	"context"
	"maps"
	"strings"

	"github.com/nats-io/nats.go/jetstream"
)

// With a start time and several subjects, JetStream can begin too late. If subject a has messages before that time and
// subject b has none, it begins at the first message of b, past the messages of a in between. So Serve creates such a
// consumer without its filter, and adds the filter before it asks for a message. Until then this key of the metadata
// has the subjects, so that any replica can take the second step, also after the creator has died.
const filterPendingKey = "relay.filter_pending"

// deferFilter returns the configuration with which a consumer can be created safely.
func deferFilter(c jetstream.ConsumerConfig, stream jetstream.StreamState) jetstream.ConsumerConfig {
	startsInside := c.OptStartTime != nil && stream.Msgs > 0 && stream.FirstTime.Before(*c.OptStartTime)
	if !startsInside || len(filterOf(c)) < 2 {
		return c
	}
	metadata := map[string]string{filterPendingKey: strings.Join(filterOf(c), " ")} // the partitions share c's map
	maps.Copy(metadata, c.Metadata)
	c.Metadata = metadata
	return withFilter(c, nil)
}

// completeFilter gives a consumer the filter that deferFilter has left out, with the wanted subjects. A filter that
// somebody has set meanwhile stays.
func completeFilter(
	ctx context.Context, stream jetstream.Stream, consumer jetstream.Consumer, want jetstream.ConsumerConfig,
) (jetstream.Consumer, error) {
	have := consumer.CachedInfo().Config
	deferred := strings.Fields(have.Metadata[filterPendingKey])
	if len(deferred) == 0 || len(filterOf(have)) > 0 {
		return consumer, nil
	}
	delete(have.Metadata, filterPendingKey)
	return stream.UpdateConsumer(ctx, withFilter(have, union(deferred, everything(filterOf(want)))))
}
