package inbox

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"
)

// JetStream moves a consumer past messages that have left the stream, without a word. A consumer of all subjects sees
// that as a jump in its deliveries. One with a filter sees jumps all the time, and has to ask where the stream begins;
// see expiry_watch.go.
const (
	expiredBacklog = 64 // spans that wait for the database; further ones are only logged

	expiredInsert = `INSERT INTO inbox_expired AS x (consumer, stream, durable, first_sequence, last_sequence) VALUES ($1, $2, $3, $4, $5)
		ON CONFLICT (consumer, stream, durable, first_sequence) DO UPDATE SET last_sequence = greatest(x.last_sequence, excluded.last_sequence)`
)

// span is a range of stream sequences, both ends included.
type span struct{ first, last uint64 }

// position is how far a consumer has come.
type position struct {
	number   uint64 // of the last delivery
	sequence uint64 // the highest that was delivered
	known    bool   // this process has seen every delivery since that of sequence
}

// advance moves the position to the next delivery. jumped reports that JetStream has skipped stream sequences before
// it, and skipped has them. After a delivery that this process has not seen, jumped is false: that delivery may have
// had the sequences in between.
func (p *position) advance(d *delivery) (skipped span, jumped bool) {
	if missedDelivery := d.number != p.number+1; missedDelivery {
		p.known = false
	}
	p.number = d.number
	if d.deliveries > 1 { // a redelivery does not move the consumer ahead in the stream
		return span{}, false
	}
	skipped = span{first: p.sequence + 1, last: d.StreamSequence - 1}
	jumped = p.known && d.StreamSequence > p.sequence+1
	p.sequence = d.StreamSequence
	p.known = true
	return skipped, jumped
}

// filtered reports whether a consumer skips messages on purpose.
func filtered(c jetstream.ConsumerConfig) bool {
	return c.FilterSubject != "" || len(c.FilterSubjects) > 0 || c.DeliverPolicy == jetstream.DeliverLastPerSubjectPolicy
}

// beginsAtEdge reports whether expired messages are of no concern to a consumer, because it is new. A new consumer
// begins at the stream's oldest message, where others expire in the same instant. next is when the first message after
// the expired ones was stored. Package stream has the same rule.
func beginsAtEdge(created, next, now time.Time) bool {
	return !next.IsZero() && next.Before(created) && now.Sub(created) < time.Minute
}

// deliverable reports whether JetStream delivers a new message at once to a process that asks for it.
func deliverable(info *jetstream.ConsumerInfo) bool {
	return !info.Paused && info.NumAckPending < info.Config.MaxAckPending
}

// jumpIsExpiry reports whether the messages that JetStream has skipped before a delivery have expired. A jump proves
// nothing for a consumer with a filter, and is no loss for a new one that has just begun at the stream's oldest
// message.
//
// It asks until JetStream answers, and at least once even during a stop; known is false if it has to give up. Meanwhile
// its caller sends no pull request.
func (s *session) jumpIsExpiry(ctx context.Context, d *delivery) (expired, known bool) {
	if s.filtered.Load() {
		return false, true
	}
	pauses := newPauses(serverFirstPause, serverMaxPause)
	for {
		question, cancel := context.WithTimeout(context.WithoutCancel(ctx), questionTimeout)
		info, err := s.consumer.Info(question)
		cancel()
		switch {
		case err == nil && filtered(info.Config): // a newer replica has added the filter
			s.filtered.Store(true)
			return false, true
		case err == nil:
			return !beginsAtEdge(info.Created, d.stored, info.TimeStamp), true
		case endsDeliveries(err), !wait(ctx.Done(), pauses.NextBackOff()):
			return false, false
		}
	}
}

// checkJump reports the messages that JetStream has skipped before a delivery, if they have expired.
func (s *session) checkJump(ctx context.Context, d *delivery, skipped span) {
	switch expired, known := s.jumpIsExpiry(ctx, d); {
	case !known:
		s.logUndecided(skipped)
	case expired:
		s.noteExpired(skipped)
	}
}

// logUndecided is for messages about which a server has not answered until the session's end.
func (s *session) logUndecided(expired span) {
	s.Log.Warn("messages may have left the stream before this consumer had them, and a server that could tell has not answered",
		"first_sequence", expired.first, "last_sequence", expired.last)
}

func (s *session) noteExpired(expired span) {
	s.Log.Error("messages have left the stream before this consumer had them: their events have no effect unless they are sent again",
		"messages", expired.last-expired.first+1, "first_sequence", expired.first, "last_sequence", expired.last,
		"includes_other_subjects", s.filtered.Load())
	s.queueExpired(expired)
}

// queueExpired hands a span to the expiryWatch, which records it. It drops the span if the backlog is full.
func (s *session) queueExpired(expired span) {
	select {
	case s.expired <- expired:
	default:
	}
}

func (s *session) recordExpired(ctx context.Context, spans ...span) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), questionTimeout)
	defer cancel()
	statements := &pgx.Batch{}
	for _, expired := range spans {
		statements.Queue(expiredInsert, s.Name, s.info.Stream, s.info.Name, expired.first, expired.last)
	}
	return s.db.Ask(ctx, statements)
}
