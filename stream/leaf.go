package stream

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// Leaf describes a stream across a leaf node connection. A server closes that connection, which all its clients share,
// when a message above its max_payload arrives. The answer to STREAM.MSG.GET has the message in base64, a third larger
// than it is, and the request cannot ask for less. So single messages are read through a consumer, which delivers them
// as they were published.
type Leaf struct {
	mostBytes   int64       // the size of the largest message whose answer fits into max_payload
	noConsumers atomic.Bool // the stream's retention allows no consumer, or JetStream has refused one
}

// answerOverhead bounds what an answer has besides the encoded message: the subject, and JSON around both.
const answerOverhead = 8 << 10

// leafTo returns a Leaf if single messages must be read with care, and otherwise nil. That is so if the stream is
// across a leaf node connection, and may hold a message so large that the answer to STREAM.MSG.GET would exceed
// max_payload, which closes that connection.
func leafTo(nc *nats.Conn, info *streamInfo) *Leaf {
	hasJetStream, _ := nc.ConnectedServerJetStream()
	inThisCluster := info.Cluster != nil && info.Cluster.Name != "" && info.Cluster.Name == nc.ConnectedClusterName()
	local := hasJetStream && info.Domain == nc.ConnectedDomain()
	l := &Leaf{mostBytes: (nc.MaxPayload() - answerOverhead) / 4 * 3} // the answer has the message in base64
	bounded := info.Config.MaxMsgSize > 0 && info.Config.MaxMsgSize <= l.mostBytes
	if inThisCluster || local || bounded {
		return nil
	}
	// Under any other retention than limits, a consumer for reading would take part in the removal of messages.
	l.noConsumers.Store(info.Config.Retention != "limits")
	return l
}

// Small reports whether a request may read a message of this size: see [Reader.Small].
func (s State) Small(bytes int) bool { return s.Leaf == nil || int64(bytes) <= s.Leaf.mostBytes }

// errNoConsumers means that only a request can read the message.
var errNoConsumers = errors.New("no consumer can be created")

// readAcrossLeaf answers a query through a temporary consumer. A consumer on a follower may not have the newest
// messages yet. If that could change the answer, readAcrossLeaf creates further consumers, until the cluster places one
// on the stream's leader.
func (r *Reader) readAcrossLeaf(ctx context.Context, q query) (Message, error) {
	patience := askEvery
	if q.once {
		patience = apiTimeout
	}
	for began := time.Now(); time.Since(began) < apiTimeout; {
		now := r.Stream
		if now.Replicas > 1 { // find out which server leads, and where the stream ends there
			var err error
			if now, err = Inspect(ctx, r.Conn, r.Domain, now.Name); err != nil {
				return Message{}, err
			}
		}
		m, host, err := r.peek(ctx, q, patience)
		if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil && !q.once {
			patience *= 2 // the cluster has dropped a request, or the consumer's server is slow
			continue
		}
		if err != nil {
			return Message{}, err
		}
		onLeader := now.Replicas <= 1 || host == now.Leader
		if !onLeader && !q.finalOnFollower(m.Sequence, now.LastSeq) {
			continue
		}
		if !q.answeredBy(m.Sequence) { // the consumer had no message, or only a later one than the exact sequence
			return Message{}, ErrNoMessage
		}
		return m, nil
	}
	return Message{}, r.failed(fmt.Errorf("no consumer with the stream's newest messages has answered within %s", apiTimeout))
}

// answeredBy reports whether the first message of the query's consumer, 0 if it has none, is the one that was asked
// for.
func (q query) answeredBy(sequence uint64) bool {
	exact := q.Next == "" && q.Last == ""
	return sequence != 0 && (!exact || sequence == q.Seq)
}

// finalOnFollower reports whether the leader, whose stream ends at last, would have delivered the same as a consumer on
// a follower, whose first message has this sequence; 0 means none. A follower can only lack the newest messages. So its
// last message must be the leader's, any other message is right, and "none" is right only beyond the leader's end.
func (q query) finalOnFollower(sequence, last uint64) bool {
	if q.Last != "" {
		return sequence >= last
	}
	return sequence != 0 || q.Seq > last
}

// peek returns the first message of a temporary consumer, the zero Message if it has none, and the consumer's server.
func (r *Reader) peek(ctx context.Context, q query, patience time.Duration) (m Message, host string, err error) {
	info, err := r.createPeeker(ctx, q)
	if err != nil {
		return m, "", err
	}
	defer r.deleteConsumer(ctx, info.Name)
	if info.Cluster != nil {
		host = info.Cluster.Leader
	}
	raw, err := r.pull(ctx, info.Name, patience)
	if err != nil {
		return m, "", r.consumerFailed(ctx, err)
	}
	if raw.Reply == "" && raw.Header.Get("Status") == "404" { // the server's status message for no messages
		return m, host, nil
	}
	about, err := raw.Metadata()
	if err != nil {
		return m, "", r.failed(fmt.Errorf("a consumer answers %q: %w", raw.Header.Get("Description"), err))
	}
	m = Message{
		Sequence: about.Sequence.Stream, Subject: raw.Subject, StoredAt: about.Timestamp.UTC(),
		Payload: raw.Data, PayloadBytes: len(raw.Data), Header: raw.Header,
	}
	m.read(raw.Header)
	return m, host, nil
}

// pull asks a new consumer for its first message, and returns [context.DeadlineExceeded] if the request or the answer
// was dropped. A cluster drops the request if it arrives before the consumer's subscription has reached the other
// servers. It cannot be repeated, because after a dropped answer the consumer would deliver its second message.
//
// Silence alone proves no loss: a large message takes long on a slow link. But the link keeps the order, so when its
// patience has run out, pull sends another request, and gives up if that one returns first.
func (r *Reader) pull(ctx context.Context, consumer string, patience time.Duration) (*nats.Msg, error) {
	waiting, giveUp := context.WithCancel(ctx)
	defer giveUp()
	// The timer's goroutine can outlive this call.
	conn := r.Conn
	domain := r.Domain
	stream := r.Stream.Name
	later := time.AfterFunc(patience, func() {
		_, _ = Inspect(waiting, conn, domain, stream) // a refusal has crossed the link, too
		giveUp()
	})
	defer later.Stop()
	subject := apiPrefix(domain) + "CONSUMER.MSG.NEXT." + stream + "." + consumer
	answer, err := ask(waiting, conn, subject, []byte(`{"batch":1,"no_wait":true}`), false)
	if errors.Is(err, context.Canceled) && ctx.Err() == nil {
		return nil, context.DeadlineExceeded
	}
	return answer, err
}

// createPeeker creates a temporary consumer that begins at the message which the query asks for.
func (r *Reader) createPeeker(ctx context.Context, q query) (info jetstream.ConsumerInfo, err error) {
	config := jetstream.ConsumerConfig{
		Name: scanPrefix + rand.Text()[:11], AckPolicy: jetstream.AckNonePolicy, MemoryStorage: true, Replicas: 1,
		InactiveThreshold: scanLifetime, DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: q.Seq, FilterSubject: q.Next,
	}
	if q.Last != "" {
		config.DeliverPolicy = jetstream.DeliverLastPolicy
		config.FilterSubject = q.Last
	}
	patient, cancel := context.WithTimeout(ctx, scanPatience)
	defer cancel()
	patient, stop := refusable(patient, r.Conn)
	defer stop()
	request := map[string]any{"stream_name": r.Stream.Name, "config": config}
	if err := apiRequest(patient, r.Conn, r.Domain, "CONSUMER.CREATE."+r.Stream.Name+"."+config.Name, request, &info); err != nil {
		return info, r.consumerFailed(ctx, errors.Join(err, context.Cause(patient)))
	}
	return info, nil
}

// isRefusal reports whether a request has failed for a lack of permission or quota. A hub that denies the subject to
// the whole leaf node shows as no responders. Silence is no refusal: a cluster drops requests during an election.
func isRefusal(err error) bool {
	if _, answered := errors.AsType[*APIError](err); answered {
		return !errors.Is(err, ErrStreamUnavailable)
	}
	return errors.Is(err, ErrNoPermission) || errors.Is(err, ErrNoJetStream) || errors.Is(err, nats.ErrNoResponders)
}

// consumerFailed returns the error for a read across a leaf node whose temporary consumer has failed. If JetStream
// works, as Inspect shows, and refuses the consumer, it sets Leaf.noConsumers and returns errNoConsumers: this read and
// later ones then use STREAM.MSG.GET. Any other failure may pass, and is not worth that request, whose answer could
// close the leaf node's connection.
func (r *Reader) consumerFailed(ctx context.Context, cause error) error {
	if !isRefusal(cause) {
		return r.failed(cause)
	}
	if _, err := Inspect(ctx, r.Conn, r.Domain, r.Stream.Name); err != nil {
		return err
	}
	r.Stream.Leaf.noConsumers.Store(true)
	return errNoConsumers
}
