package manual

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/reference"
)

// oldDurable is one of a service's JetStream consumers, for the topic of its name. It uses the older API of nats.go,
// which deletes a durable that it has created when the subscription ends.
type oldDurable struct {
	*ownConsumer
	subscription *nats.Subscription
}

func (o *ownConsumer) durable(name string) oldDurable {
	o.T.Helper()
	js, err := o.NC.JetStream()
	o.Must(err)
	subscription, err := js.PullSubscribe(o.Subject(name), name, nats.AckWait(time.Hour))
	o.Must(err)
	own := &ownConsumer{Scene: o.Scene, shell: o.shell, blocks: o.blocks, idPrefix: o.idPrefix, name: name}
	return oldDurable{own, subscription}
}

// handle gives the next messages their effects. The body stands for a missing id.
func (d oldDurable) handle(count int) {
	d.T.Helper()
	for range count {
		messages, err := d.subscription.Fetch(1, nats.MaxWait(time.Minute))
		d.Must(err)
		m := messages[0]
		id := m.Header.Get(nats.MsgIdHdr)
		if id == "" {
			id = string(m.Data)
		}
		d.Exec(`INSERT INTO processed_events VALUES ($1)`, d.idPrefix+id)
		d.Exec(`INSERT INTO effects VALUES ($1)`, id)
		d.Must(m.AckSync())
	}
}

// The service has two durables, of which one is behind. Its client deletes both at the stop, and its first producer has
// sent no ids.
func TestFromAConsumerWithSeveralDurables(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	beforeStop, _, _ := strings.Cut(reference.ManualPage(t, "from-a-consumer.md"), "Stop all replicas")
	if !strings.Contains(beforeStop, "floor=") {
		t.Fatal("the page reads the position after the stop, which can delete it")
	}
	for name, idPrefix := range map[string]string{"equal ids": "", "other ids": "order "} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := newOwnConsumer(t, idPrefix)
			ahead := o.durable("shipping")
			behind := o.durable("billing")
			ahead.expectWarningOfMissingIDs()

			o.Run()
			o.Exec(`INSERT INTO outbox (topic, payload) SELECT (ARRAY['shipping', 'billing'])[i % 2 + 1], '1' FROM generate_series(1, 20) i`)
			o.WaitConfirmed()
			ahead.handle(8)
			behind.handle(2)
			migrateDurables(ahead, behind)

			o.Await(`NOT EXISTS (SELECT FROM outbox WHERE id::text NOT IN (TABLE effects))`)
			if got := o.Text(`SELECT concat(count(*), ' and ', (SELECT count(*) FROM inbox_dead)) FROM effects`); got != "21 and 0" {
				t.Errorf("the effects and the dead letters of 21 events are %s", got)
			}
			o.MustDo("verify", "--inbox-url", o.Database)
		})
	}
}

// expectWarningOfMissingIDs lets a producer send no id. The page must notice that even if the consumer has caught up.
func (d oldDurable) expectWarningOfMissingIDs() {
	d.T.Helper()
	_, err := d.JS.Publish(d.T.Context(), d.Subject(d.name), []byte("from the job"))
	d.Must(err)
	d.handle(1)
	if listed := strings.TrimSpace(d.paste(d.blocks[ownReadFloor])); listed != d.Subject(d.name) {
		d.T.Errorf("the step lists %q as the subjects without ids", listed)
	}
}

// migrateDurables follows the page from its third step. The durables fetch only on demand, so they need no pause.
func migrateDurables(durables ...oldDurable) {
	first := durables[0]
	equalIDs := first.idPrefix == ""
	floors := map[string]string{}
	for _, d := range durables {
		floors[d.name] = d.readFloor()
	}
	for _, d := range durables {
		if equalIDs { // it works on until the stop
			d.handle(1)
		}
		d.Must(d.subscription.Unsubscribe())
		if _, err := d.JS.Consumer(d.T.Context(), d.StreamName, d.name); !errors.Is(err, jetstream.ErrConsumerNotFound) {
			d.T.Fatalf("the client has not deleted its durable: %v", err)
		}
	}
	first.paste(first.blocks[ownReplaceTable])
	for _, d := range durables {
		d.paste(floors[d.name], d.blocks[ownFindStart], d.blocks[ownRecordStart])
		if equalIDs {
			d.paste(d.blocks[ownCopyIDs])
		}
	}
	for _, d := range durables {
		service := d.service(d.Database)
		service.Subjects = []string{d.Subject(d.name)}
		d.inBackground(func(ctx context.Context) error { return inbox.Serve(ctx, service) })
	}
}
