package inbox

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"
)

// JetStream moves a consumer past messages that have left the stream, without a word. A consumer of all subjects sees that as
// a jump in its deliveries. One with a filter sees jumps all the time, and has to ask where the stream begins.
const (
	expiryEvery    = 10 * time.Second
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
	known    bool   // no delivery was missed since sequence was
}

// advance takes the next delivery, and returns the sequences that JetStream has skipped before it.
func (p *position) advance(d *delivery) (skipped span, ok bool) {
	p.known = p.known && d.number == p.number+1
	p.number = d.number
	if d.deliveries > 1 {
		return span{}, false
	}
	skipped, ok = span{p.sequence + 1, d.StreamSequence - 1}, p.known && d.StreamSequence > p.sequence+1
	p.sequence, p.known = d.StreamSequence, true
	return skipped, ok
}

// filtered reports whether a consumer skips messages on purpose.
func filtered(c jetstream.ConsumerConfig) bool {
	return c.FilterSubject != "" || len(c.FilterSubjects) > 0 || c.DeliverPolicy == jetstream.DeliverLastPerSubjectPolicy
}

// checkPosition returns the consumer's position, and notes the messages between it and the stream's first one.
func (r *runner) checkPosition(ctx context.Context) position {
	ctx, cancel := context.WithTimeout(ctx, questionTimeout)
	defer cancel()
	first := r.firstSequence(ctx) // before the position, which may only be later than it
	info, err := r.Consumer.Info(ctx)
	if err != nil {
		return position{} // the pull requests tell of a broker that is unreachable
	}
	at := position{number: info.Delivered.Consumer, sequence: info.Delivered.Stream, known: true}
	if first > at.sequence+1 {
		r.noteExpired(span{at.sequence + 1, first - 1})
		at.sequence = first - 1
	}
	return at
}

// firstSequence returns where the stream begins, 0 if that is not known. It means nothing in a stream that deletes what
// nobody is interested in.
func (r *runner) firstSequence(ctx context.Context) uint64 {
	if r.Stream == nil {
		return 0
	}
	r.streamInfo.Lock()
	defer r.streamInfo.Unlock()
	info, err := r.Stream.Info(ctx)
	if err != nil || info.Config.Retention != jetstream.LimitsPolicy {
		return 0
	}
	return info.State.FirstSeq
}

func (r *runner) noteExpired(s span) {
	r.Log.Error("messages have left the stream before this consumer had them: their events have no effect unless they are sent again",
		"messages", s.last-s.first+1, "first_sequence", s.first, "last_sequence", s.last, "includes_other_subjects", filtered(r.info.Config))
	select {
	case r.expired <- s:
	default:
	}
}

// watchExpiry records what has expired in inbox_expired, and repeats the question for a consumer with a filter.
func (r *runner) watchExpiry(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case s := <-r.expired:
			for r.extended && r.recordExpired(ctx, s) != nil && wait(ctx.Done(), serverMaxPause) {
			}
		case <-time.After(expiryEvery):
			if r.Stream != nil && filtered(r.info.Config) {
				r.checkPosition(ctx)
			}
		}
	}
}

func (r *runner) recordExpired(ctx context.Context, s span) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), questionTimeout)
	defer cancel()
	statements := &pgx.Batch{}
	statements.Queue(expiredInsert, r.Name, r.info.Stream, r.info.Name, s.first, s.last)
	return transact(ctx, r.spare, statements, nil)
}
