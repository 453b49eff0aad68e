package stream

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// A user with the least rights of a relay may not create a consumer. The reader learns that at once, and asks for each
// message.
func TestScanWithLeastRights(t *testing.T) {
	t.Parallel()
	least := &server.Permissions{Publish: &server.SubjectPermission{Allow: []string{"$JS.API.STREAM.INFO.>", "$JS.API.STREAM.MSG.GET.>"}}}
	on := sandbox.NATSServer(t, &server.Options{JetStream: true, Users: []*server.User{
		{Username: "all", Password: "p"}, {Username: "least", Password: "p", Permissions: least},
	}})
	all := dial(t, ConnConfig{URL: on.ClientURL(), User: "all", Password: "p"})
	if _, _, _, err := Create(t.Context(), all, "", Options{Name: "OUTBOX", SubjectTemplate: "outbox.{topic}"}); err != nil {
		t.Fatal(err)
	}
	const stored = 3 * shortScan
	for range stored {
		if _, err := all.Request("outbox.x", nil, 5*time.Second); err != nil {
			t.Fatal(err)
		}
	}
	nc := dial(t, ConnConfig{URL: on.ClientURL(), User: "least", Password: "p"})
	state, err := Inspect(t.Context(), nc, "", "OUTBOX")
	if err != nil {
		t.Fatal(err)
	}
	r, read := &Reader{Conn: nc, Stream: state, Subjects: ">"}, 0
	if err := r.consume(t.Context(), 1, stored, func(Message) bool { return true }); !errors.Is(err, ErrNoPermission) {
		t.Errorf("the consumer ends with %v, want the refusal", err)
	}
	if err := r.Scan(t.Context(), 1, stored, func(Message) bool { read++; return true }); err != nil || read != stored {
		t.Errorf("%d messages, %v", read, err)
	}
}

func TestScanReturnsToAConsumerAfterAStall(t *testing.T) {
	t.Parallel()
	proxy, err := sandbox.StartProxy(t.Context(), sandbox.JetStream(t).Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer proxy.Close()
	var creations, requests atomic.Int64
	proxy.OnNATS(func(m sandbox.NATSMessage) sandbox.Action {
		if strings.Contains(m.Subject, ".MSG.GET.") {
			requests.Add(1)
		}
		if strings.Contains(m.Subject, ".CONSUMER.CREATE.") && creations.Add(1) == 1 {
			return sandbox.Drop
		}
		return sandbox.Forward
	})
	nc, name := dial(t, ConnConfig{URL: "nats://" + proxy.Addr()}), sandbox.Name(t)
	if _, _, _, err := Create(t.Context(), nc, "", Options{Name: name, SubjectTemplate: name + ".{topic}"}); err != nil {
		t.Fatal(err)
	}
	const stored = 500
	for range stored {
		if _, err := nc.RequestWithContext(t.Context(), name+".x", nil); err != nil {
			t.Fatal(err)
		}
	}
	r, read := &Reader{Conn: nc, Stream: State{Name: name, Retention: "limits"}, Subjects: ">"}, uint64(0)
	err = r.Scan(t.Context(), 1, stored, func(m Message) bool { read++; return m.Sequence == read })
	if err != nil || read != stored || requests.Load() >= stored {
		t.Errorf("%d messages by %d single requests, %v", read, requests.Load(), err)
	}
}

// A scan reads no payloads, so nats.go would take each message with a header Status for a status message of the server.
func TestScanOfMessagesWithAHeaderStatus(t *testing.T) {
	t.Parallel()
	nc := dial(t, ConnConfig{URL: sandbox.JetStream(t).URL()})
	name := sandbox.Name(t)
	if _, _, _, err := Create(t.Context(), nc, "", Options{Name: name, SubjectTemplate: name + ".{topic}"}); err != nil {
		t.Fatal(err)
	}
	values := []string{"paid", "100", "400", "404", "408", "409", "423", "503"}
	for _, value := range values {
		if _, err := nc.RequestMsgWithContext(t.Context(), &nats.Msg{Subject: name + ".x", Header: nats.Header{"Status": {value}}, Data: []byte("1")}); err != nil {
			t.Fatal(err)
		}
	}
	r := &Reader{Conn: nc, Stream: State{Name: name, Retention: "limits"}, Subjects: ">"}
	read := 0
	err := r.consume(t.Context(), 1, uint64(len(values)), func(Message) bool { read++; return true })
	if err != nil || read != len(values) {
		t.Errorf("the consumer delivered %d of %d messages: %v", read, len(values), err)
	}
}

// The consumer needs no acks, so the server does not repeat a delivery that was lost on the way.
func TestScanNoticesALostDelivery(t *testing.T) {
	t.Parallel()
	proxy, err := sandbox.StartProxy(t.Context(), sandbox.JetStream(t).Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer proxy.Close()
	var delivered atomic.Int64
	proxy.OnNATS(func(m sandbox.NATSMessage) sandbox.Action {
		if strings.HasPrefix(m.Reply, "$JS.ACK.") && delivered.Add(1) == 5 {
			return sandbox.Drop
		}
		return sandbox.Forward
	})
	nc := dial(t, ConnConfig{URL: "nats://" + proxy.Addr()})
	name := sandbox.Name(t)
	if _, _, _, err := Create(t.Context(), nc, "", Options{Name: name, SubjectTemplate: name + ".{topic}"}); err != nil {
		t.Fatal(err)
	}
	const stored = 2 * firstPiece
	for range stored {
		if _, err := nc.RequestWithContext(t.Context(), name+".x", nil); err != nil {
			t.Fatal(err)
		}
	}
	r := &Reader{Conn: nc, Stream: State{Name: name, Retention: "limits"}, Subjects: ">"}
	read := uint64(0)
	err = r.Scan(t.Context(), 1, stored, func(m Message) bool { read++; return m.Sequence == read })
	if err != nil || read != stored || delivered.Load() < 5 {
		t.Errorf("%d messages in order after %d deliveries, %v", read, delivered.Load(), err)
	}
}

// Somebody has deleted the last message. The others are still read, with any filter.
func TestScanWithoutTheLastMessage(t *testing.T) {
	t.Parallel()
	for _, storage := range []jetstream.StorageType{jetstream.FileStorage, jetstream.MemoryStorage} {
		nc := dial(t, ConnConfig{URL: sandbox.JetStream(t).URL()})
		js, err := jetstream.New(nc)
		if err != nil {
			t.Fatal(err)
		}
		name := sandbox.Name(t)
		made, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: name, Subjects: []string{name, name + ".>"}, Storage: storage})
		if err != nil {
			t.Fatal(err)
		}
		const stored = 3 * shortScan
		for i := range stored {
			if _, err := js.Publish(t.Context(), []string{name, name + ".x"}[i%2], nil); err != nil {
				t.Fatal(err)
			}
		}
		for deleted := range uint64(2) {
			if err := made.DeleteMsg(t.Context(), stored-deleted); err != nil {
				t.Fatal(err)
			}
			state, err := Inspect(t.Context(), nc, "", name)
			if err != nil {
				t.Fatal(err)
			}
			r, read := &Reader{Conn: nc, Stream: state, Subjects: ">"}, uint64(0)
			if err := r.Scan(t.Context(), 1, stored, func(Message) bool { read++; return true }); err != nil || read != stored-1-deleted {
				t.Errorf("%v: %d messages, %v", storage, read, err)
			}
		}
	}
}
