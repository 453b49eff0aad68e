package inbox

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/internal/text/wildcard"
	"github.com/relay/relay/outbox"
)

// consumerConfigs returns the JetStream consumers that the service wants: one, or one for each partition.
func (s Service) consumerConfigs() (wanted []jetstream.ConsumerConfig, partitioned bool, err error) {
	base := ConsumerConfig(s.Name)
	subjects := s.subjects()
	if s.ConfigureConsumer != nil {
		s.ConfigureConsumer(&base)
	}
	if len(filterOf(base)) > 0 {
		return nil, false, configError("ConfigureConsumer sets a filter: use Handlers or Subjects")
	}
	if slices.Contains(subjects, "") {
		return nil, false, configError("one of Subjects is empty")
	}
	hasPlaceholder := func(subject string) bool { return strings.Contains(subject, "{") }
	if !slices.ContainsFunc(subjects, hasPlaceholder) {
		return []jetstream.ConsumerConfig{withFilter(base, union(nil, subjects))}, false, nil
	}
	if s.Config.Shared {
		return nil, true, errSharedOrder
	}
	wanted, err = mergedPartitionConfigs(base, subjects)
	return wanted, true, err
}

// mergedPartitionConfigs returns a copy of base for each partition, with that partition's filter of every subject.
func mergedPartitionConfigs(base jetstream.ConsumerConfig, subjects []string) ([]jetstream.ConsumerConfig, error) {
	var merged []jetstream.ConsumerConfig
	for _, subject := range subjects {
		parts, err := partitionConfigs(base, subject)
		if err != nil {
			return nil, err
		}
		if merged == nil { // the first subject
			merged = parts
		}
		if len(parts) != len(merged) {
			return nil, configError("the subjects have different numbers of partitions")
		}
		for i, part := range parts {
			merged[i] = withFilter(merged[i], union(filterOf(merged[i]), filterOf(part)))
		}
	}
	return merged, nil
}

// openStream returns the service's stream, if that can have its subjects.
func (s Service) openStream(ctx context.Context, nc *nats.Conn, log *slog.Logger) (jetstream.Stream, error) {
	js, err := jetstream.New(nc)
	if s.Domain != "" {
		js, err = jetstream.NewWithDomain(nc, s.Domain)
	}
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, questionTimeout)
	defer cancel()
	stream, err := js.Stream(ctx, s.streamName())
	if err != nil {
		return nil, fmt.Errorf("ask for stream %q, which relay setup creates: %w", s.streamName(), err)
	}
	return stream, s.checkSubjects(stream.CachedInfo().Config, log)
}

// ensureConsumers calls ensureConsumer for each wanted consumer.
func ensureConsumers(
	ctx context.Context, db DB, stream jetstream.Stream, wanted []jetstream.ConsumerConfig, start recordedStart,
	log *slog.Logger,
) (consumers []jetstream.Consumer, err error) {
	for _, want := range wanted {
		consumer, err := ensureConsumer(ctx, db, stream, want, start, log.With("durable", want.Durable))
		if err != nil {
			return nil, fmt.Errorf("prepare JetStream consumer %q: %w", want.Durable, err)
		}
		consumers = append(consumers, consumer)
	}
	return consumers, nil
}

// checkSubjects warns of the service's subjects that the stream cannot have, and returns an error if that is true of
// every key of Handlers. JetStream accepts such a filter, and moves the consumer past the events that the service
// should get, so correcting it later would not bring them back.
func (s Service) checkSubjects(stream jetstream.StreamConfig, log *slog.Logger) error {
	impossible := slices.DeleteFunc(s.subjects(), func(subject string) bool { return canHave(stream, subject) })
	switch {
	case len(impossible) == 0:
	case len(impossible) == len(s.Handlers): // all keys of Handlers; with Subjects instead, there is only the warning
		return configError(fmt.Sprintf("stream %q has the subjects %q, and none of the keys of Handlers matches them: %q",
			stream.Name, stream.Subjects, impossible))
	default:
		log.Warn("the stream cannot have these subjects, so the service gets no events for them",
			"subjects", impossible, "stream", stream.Name, "stream_subjects", stream.Subjects)
	}
	return nil
}

// canHave reports whether a message of the stream can match a service's subject.
func canHave(stream jetstream.StreamConfig, subject string) bool {
	anySubject := stream.Mirror != nil || len(stream.Sources) > 0 || stream.SubjectTransform != nil
	if anySubject { // the subjects of its messages need not be among stream.Subjects
		return true
	}
	return slices.ContainsFunc(filtersOf(subject), func(filter string) bool {
		return slices.ContainsFunc(stream.Subjects, func(stored string) bool { return wildcard.Overlap(stored, filter) })
	})
}

// ensureConsumer creates a consumer, or gives the one that exists the wanted subjects and number of partitions.
func ensureConsumer(
	ctx context.Context, db DB, stream jetstream.Stream, want jetstream.ConsumerConfig, start recordedStart,
	log *slog.Logger,
) (jetstream.Consumer, error) {
	asking, cancel := context.WithTimeout(ctx, questionTimeout)
	defer cancel()
	consumer, err := findOrCreateConsumer(asking, stream, start.applyTo(want), log)
	if err != nil {
		return nil, err
	}
	consumer, err = completeFilter(asking, stream, consumer, want)
	if err != nil {
		return nil, err
	}
	consumer, err = widenFilter(ctx, db, stream, consumer, filterOf(want), log)
	if err != nil {
		return nil, err
	}
	if err := renumber(ctx, stream, consumer, want); err != nil { // the service works without that
		log.Warn("the JetStream consumer keeps its former number of partitions, which relay status reports", "reason", err)
	}
	if found := differences(consumer.CachedInfo().Config, want); len(found) > 0 {
		log.Warn("the JetStream consumer has other settings than this service, and keeps them: nats consumer edit changes them, and its --filter flags replace all subjects",
			"differences", strings.Join(found, "; "))
	}
	return consumer, nil
}

// renumber updates the number of partitions in a consumer's metadata, which relay status compares with the subject's.
// A consumer without that number stays as it is, because its user may lack the permission to update it.
func renumber(ctx context.Context, stream jetstream.Stream, consumer jetstream.Consumer, want jetstream.ConsumerConfig) error {
	wanted := want.Metadata[outbox.PartitionsKey]
	present := consumer.CachedInfo().Config.Metadata[outbox.PartitionsKey]
	if wanted == "" || present == "" || present == wanted {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, questionTimeout)
	defer cancel()
	// An update overwrites what another replica has added since the consumer was read, so it follows a read at once.
	info, err := untilKnown(ctx, consumer.Info)
	if err != nil {
		return err
	}
	config := info.Config
	config.Metadata = map[string]string{}
	maps.Copy(config.Metadata, info.Config.Metadata)
	config.Metadata[outbox.PartitionsKey] = wanted
	_, err = updateConsumer(ctx, stream, config)
	return err
}

// findOrCreateConsumer returns the JetStream consumer as it is, or creates it if it is missing. A new one may lack its
// filter, which completeFilter then adds; see deferFilter.
func findOrCreateConsumer(
	ctx context.Context, stream jetstream.Stream, want jetstream.ConsumerConfig, log *slog.Logger,
) (jetstream.Consumer, error) {
	find := func(ctx context.Context) (jetstream.Consumer, error) { return stream.Consumer(ctx, want.Durable) }
	consumer, err := find(ctx)
	if !errors.Is(err, jetstream.ErrConsumerNotFound) {
		return consumer, err
	}
	consumer, err = stream.CreateConsumer(ctx, deferFilter(want, stream.CachedInfo().State))
	if errors.Is(err, jetstream.ErrConsumerExists) { // a replica with other settings was faster
		return untilKnown(ctx, find)
	}
	if err != nil {
		return nil, err
	}
	log.Info("created the JetStream consumer", "subjects", filterOf(want))
	return consumer, nil
}

// updateConsumer changes a consumer, and returns it as it is afterwards.
//
// A server that has restarted answers a consumer's first update with the settings from before the update. If those have
// no list of subjects, the client concludes that the server does not support one, although the update has succeeded.
func updateConsumer(ctx context.Context, stream jetstream.Stream, c jetstream.ConsumerConfig) (jetstream.Consumer, error) {
	_, err := stream.UpdateConsumer(ctx, c)
	if err != nil && !errors.Is(err, jetstream.ErrConsumerMultipleFilterSubjectsNotSupported) {
		return nil, err
	}
	return untilKnown(ctx, func(ctx context.Context) (jetstream.Consumer, error) { return stream.Consumer(ctx, c.Durable) })
}

// differences describes how a consumer's settings differ from the wanted ones, as far as they decide which events Run
// gets, and when. A number or duration that is zero in want is left to the server, and is not compared.
func differences(have, want jetstream.ConsumerConfig) (found []string) {
	compare := func(name string, have, want any, matters bool) {
		if h, w := fmt.Sprint(have), fmt.Sprint(want); matters && h != w {
			found = append(found, fmt.Sprintf("%s is %s, not %s", name, h, w))
		}
	}
	compare("the filter", everything(filterOf(have)), everything(filterOf(want)), true)
	// Serve creates a consumer that wants new messages from the recorded start; see serve_start.go.
	fromStart := want.DeliverPolicy == jetstream.DeliverNewPolicy && have.OptStartTime != nil
	compare("deliver_policy", have.DeliverPolicy, want.DeliverPolicy, !fromStart)
	compare("ack_wait", have.AckWait, want.AckWait, want.AckWait != 0)
	compare("max_ack_pending", have.MaxAckPending, want.MaxAckPending, want.MaxAckPending != 0)
	compare("priority_timeout", have.PinnedTTL, want.PinnedTTL, pinned(have) && want.PinnedTTL != 0)
	compare("num_replicas", have.Replicas, want.Replicas, want.Replicas != 0)
	return found
}

func filterOf(c jetstream.ConsumerConfig) []string {
	return inboxrow.Subjects(c.FilterSubject, c.FilterSubjects)
}

// everything spells out that no filter means all subjects.
func everything(filter []string) []string {
	if len(filter) == 0 {
		return []string{">"}
	}
	return filter
}

// withFilter returns c with subjects as its filter, in the field that JetStream has for one subject or for several. No
// subjects, or only ">", give no filter.
func withFilter(c jetstream.ConsumerConfig, subjects []string) jetstream.ConsumerConfig {
	c.FilterSubject = ""
	c.FilterSubjects = nil
	switch {
	case len(subjects) > 1:
		c.FilterSubjects = subjects
	case len(subjects) == 1 && subjects[0] != ">":
		c.FilterSubject = subjects[0]
	}
	return c
}
