package inbox

import (
	"context"
	"maps"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/inboxrow"
)

// With a start time and several subjects, JetStream can begin too late. If subject a has messages before that time and
// subject b has none, it begins at the first message of b, past the messages of a in between. So Serve creates such a
// consumer without its filter, and adds the filter before it asks for a message. Until then this key of the metadata
// has the subjects, so that any replica can take the second step, also after the creator has died.
const filterPendingKey = inboxrow.FilterPendingKey

// deferFilter returns the configuration with which to create a consumer. With several subjects and a start time after
// the stream's first message, JetStream can begin too late and skip messages. So in that case the subjects move from
// the filter into the metadata, and completeFilter sets the filter after the creation.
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

// completeFilter sets the filter of a consumer that was created without it, and has its subjects in the metadata
// instead; see deferFilter. The filter also gets the subjects of want. Any other consumer is returned as it is, and so
// is one on which somebody has set a filter meanwhile.
func completeFilter(
	ctx context.Context, stream jetstream.Stream, consumer jetstream.Consumer, want jetstream.ConsumerConfig,
) (jetstream.Consumer, error) {
	have := consumer.CachedInfo().Config
	deferred := strings.Fields(have.Metadata[filterPendingKey])
	if len(deferred) == 0 || len(filterOf(have)) > 0 {
		return consumer, nil
	}
	delete(have.Metadata, filterPendingKey)
	return updateConsumer(ctx, stream, withFilter(have, union(deferred, everything(filterOf(want)))))
}
