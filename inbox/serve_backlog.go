package inbox

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// A service's backlog may have a repair's copy of an event whose id is due. The copy renews that id only when it is
// handled (renew.go), so a prune before then would let the event take effect twice. A delivery is not enough, because
// up to MaxAckPending events wait in the lanes. JetStream's acks tell it to each replica, also to one that stands by.

const (
	backlogMaxPause  = time.Minute // between two looks at the acks
	backlogWarnEvery = time.Hour   // of waiting
)

// awaitBacklog waits until each JetStream consumer has acked its messages up to the stream's sequence last.
func (p pruner) awaitBacklog(ctx context.Context, last uint64) error {
	began := time.Now()
	warned := began
	pauses := newPauses(serverFirstPause, min(backlogMaxPause, prunePeriod(ctx)))
	for firstLook := true; ; firstLook = false {
		behind, err := p.firstBehind(ctx, last)
		// The wait outlasts an outage of NATS, or a service with a long backlog would have to begin it again and again.
		outage := err != nil && brokerDown(err)
		if !outage && (err != nil || behind == "") {
			return err
		}
		log := p.log.With("durable", behind, "through_sequence", last)
		if outage {
			log = p.log.With("reason", err, "through_sequence", last)
		}
		if firstLook {
			log.Info("pruning waits until the stream's present messages are acked")
		}
		if time.Since(warned) >= backlogWarnEvery {
			warned = time.Now()
			log.Warn("pruning still waits for acks, so processed_events grows: relay status shows why the consumer is behind",
				"waited", time.Since(began).Round(time.Minute))
		}
		if !wait(ctx.Done(), pauses.NextBackOff()) {
			return ctx.Err()
		}
	}
}

// firstBehind returns the name of a JetStream consumer that has not acked its messages up to the sequence last, or "".
func (p pruner) firstBehind(ctx context.Context, last uint64) (string, error) {
	stream, err := p.Stream.Info(ctx)
	if err != nil {
		return "", fmt.Errorf("ask for the stream: %w", err)
	}
	if stream.State.LastSeq < last { // the acks of a new stream could take weeks to reach that sequence
		return "", fmt.Errorf("the stream has gone back from sequence %d to %d", last, stream.State.LastSeq)
	}
	for _, consumer := range p.consumers {
		info, err := consumer.Info(ctx)
		if err != nil {
			return "", fmt.Errorf("ask for the consumer: %w", err)
		}
		if !ackedThrough(info, last) {
			return info.Name, nil
		}
	}
	return "", nil
}

// ackedThrough reports whether a consumer has acked all its messages up to a sequence of the stream.
func ackedThrough(info *jetstream.ConsumerInfo, sequence uint64) bool {
	// The ack floor need not pass the messages that the consumer's filter leaves out.
	caughtUp := info.NumPending == 0 && info.NumAckPending == 0
	return caughtUp || info.AckFloor.Stream >= sequence
}
