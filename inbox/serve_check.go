package inbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// apiLevel is the metadata that NATS adds to streams and consumers from 2.11 on.
const apiLevel = "_nats.level"

// checkCreation refuses to create JetStream consumers if PruneOlderThan is too low for the stream, or if Run would
// refuse them. Neither check applies to a consumer that exists: it keeps its own settings, which Run checks.
func (s Service) checkCreation(ctx context.Context, stream jetstream.Stream, wanted []jetstream.ConsumerConfig) error {
	config := stream.CachedInfo().Config
	// If the consumer exists, the service has run before, and somebody has probably raised the stream's max age. That
	// must not stop it.
	tooYoung := checkPruneAge(s.PruneOlderThan, config, ageMargin(ctx))
	if err := refuseIfMissing(ctx, stream, wanted[0].Durable, tooYoung); err != nil {
		return err
	}
	for _, want := range wanted {
		if err := refuseIfMissing(ctx, stream, want.Durable, s.Config.checkConsumer(asCreated(want, config))); err != nil {
			return err
		}
	}
	return nil
}

// refuseIfMissing returns refusal, the error of a check or nil, only if the JetStream consumer durable does not exist.
// It is for checks that are to prevent the creation of a consumer, and not to stop one that exists.
func refuseIfMissing(ctx context.Context, stream jetstream.Stream, durable string, refusal error) error {
	if refusal == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, questionTimeout)
	defer cancel()
	_, err := stream.Consumer(ctx, durable)
	switch {
	case errors.Is(err, jetstream.ErrConsumerNotFound):
		return refusal
	case err != nil:
		return fmt.Errorf("ask for JetStream consumer %q: %w", durable, err)
	}
	return nil
}

// asCreated predicts the consumer that JetStream would make of a configuration, with the defaults of server and stream,
// as far as checkConsumer looks at it. Serve can thus refuse a bad configuration before it creates anything. If only
// Run refused it, the consumer would stay, and the corrected program would be refused for it, too.
func asCreated(c jetstream.ConsumerConfig, stream jetstream.StreamConfig) *jetstream.ConsumerInfo {
	const defaultMaxAckPending, defaultPinnedTTL = 1000, 2 * time.Minute // the server's
	limits := stream.ConsumerLimits
	c.MaxAckPending = cmp.Or(c.MaxAckPending, limits.MaxAckPending, defaultMaxAckPending)
	c.InactiveThreshold = cmp.Or(max(c.InactiveThreshold, 0), limits.InactiveThreshold)
	c.PinnedTTL = cmp.Or(max(c.PinnedTTL, 0), defaultPinnedTTL)
	c.Metadata = map[string]string{apiLevel: stream.Metadata[apiLevel]}
	if stream.Metadata[apiLevel] == "" { // a server before 2.11, which silently drops the priority settings
		c.PriorityPolicy = jetstream.PriorityPolicyNone
	}
	return &jetstream.ConsumerInfo{Stream: stream.Name, Name: c.Durable, Config: c}
}

// warnOfPartialWildcards warns of a subject such as "order*". NATS takes that token literally.
func warnOfPartialWildcards(subjects []string, log *slog.Logger) {
	partial := func(token string) bool { return len(token) > 1 && strings.ContainsAny(token, "*>") }
	for _, subject := range subjects {
		if slices.ContainsFunc(strings.Split(subject, "."), partial) {
			log.Warn("a wildcard must be a whole token, as in order.*, so this subject matches only itself", "subject", subject)
		}
	}
}
