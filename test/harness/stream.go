package harness

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/truth"
)

// Message is a message of the stream.
type Message struct {
	Sequence uint64
	ID       string
	Subject  string
	Position string
	Body     string
	Header   map[string][]string
}

// Stream returns the stream with its present state.
func (w *World) Stream() jetstream.Stream {
	w.t.Helper()
	var stream jetstream.Stream
	w.ask("the stream answers the test", func(ctx context.Context) (err error) {
		stream, err = w.JS.Stream(ctx, w.StreamName)
		return err
	})
	return stream
}

// ask repeats a request to the broker until it succeeds. A request gets no answer if its server dies, and a cluster
// without a leader refuses all requests.
func (w *World) ask(what string, question func(context.Context) error) {
	w.t.Helper()
	sandbox.WaitFor(w.t, Limit, what, func() (bool, error) {
		ctx, cancel := context.WithTimeout(w.t.Context(), time.Second)
		defer cancel()
		err := question(ctx)
		return err == nil, err
	})
}

// MessagesByGet reads the first n messages one by one from the stream's leader. It needs no consumer: after the restart
// of a server, a cluster can take many seconds to create one, and may place it on a server that lags behind.
func (w *World) MessagesByGet(n int) []Message {
	w.t.Helper()
	stream := w.Stream()
	all := make([]Message, n)
	for i := range all {
		sequence := uint64(i + 1)
		w.ask(fmt.Sprintf("message %d", sequence), func(ctx context.Context) error {
			m, err := stream.GetMsg(ctx, sequence)
			if err == nil {
				all[i] = newMessage(m.Sequence, m.Subject, m.Data, m.Header)
			}
			return err
		})
	}
	return all
}

func newMessage(sequence uint64, subject string, data []byte, h nats.Header) Message {
	return Message{
		Sequence: sequence, Subject: subject, ID: h.Get("Nats-Msg-Id"), Position: h.Get("Relay-Position"),
		Body: string(data), Header: h,
	}
}

// Messages reads the whole stream.
func (w *World) Messages() []Message {
	w.t.Helper()
	return Messages(w.t, w.Stream())
}

// Messages reads a stream up to the last sequence of its cached information.
func Messages(t testing.TB, stream jetstream.Stream) []Message {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), sandbox.Stretch(Limit))
	defer cancel()
	last := stream.CachedInfo().State.LastSeq
	if stream.CachedInfo().State.Msgs == 0 {
		return nil
	}
	consumer, err := stream.OrderedConsumer(ctx, jetstream.OrderedConsumerConfig{})
	if err != nil {
		t.Fatal(err)
	}
	it, err := consumer.Messages()
	if err != nil {
		t.Fatal(err)
	}
	defer it.Stop()
	var all []Message
	for {
		m, err := it.Next(jetstream.NextContext(ctx))
		if err != nil {
			t.Fatal(fmt.Errorf("read stream after %d of %d messages: %w", len(all), last, err))
		}
		meta, err := m.Metadata()
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, newMessage(meta.Sequence.Stream, m.Subject(), m.Data(), m.Headers()))
		if meta.Sequence.Stream >= last || meta.NumPending == 0 {
			return all
		}
	}
}

// IDs returns the event ids in the stream, in order.
func (w *World) IDs() []string {
	w.t.Helper()
	messages := w.Messages()
	ids := make([]string, len(messages))
	for i, m := range messages {
		ids[i] = m.ID
	}
	return ids
}

// Count returns how many messages the stream holds.
func (w *World) Count() int {
	w.t.Helper()
	return int(w.Stream().CachedInfo().State.Msgs)
}

// WaitCount waits until the stream holds at least n messages.
func (w *World) WaitCount(n int) {
	w.t.Helper()
	sandbox.WaitFor(w.t, 2*Limit, fmt.Sprintf("%d messages in the stream", n), func() (bool, error) {
		got := w.Count()
		return got >= n, fmt.Errorf("it has %d", got)
	})
}

// ExpectIDs waits until the stream has as many messages, and fails the test unless their ids
// are exactly these, in this order.
func (w *World) ExpectIDs(want []string) {
	w.t.Helper()
	w.WaitCount(len(want))
	if got := w.IDs(); !slices.Equal(got, want) {
		w.t.Fatal(Difference(want, got))
	}
}

// Difference returns an error with the first lost, duplicate, unexpected and reordered events of a stream, or nil.
// want has the committed events.
func Difference(want, got []string) error {
	faults := truth.Compare(want, got)
	if len(faults) == 0 && len(want) == len(got) {
		return nil
	}
	return fmt.Errorf("%d messages for %d events, with %d faults: %+v", len(got), len(want), len(faults), faults[:min(len(faults), 10)])
}
