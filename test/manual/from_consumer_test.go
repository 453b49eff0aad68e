package manual

import (
	"context"
	"errors"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
)

// The shell blocks of from-a-consumer.md. In place of the command nats, the test uses its library.
const (
	ownNames = iota
	ownCompareIDs
	_ // nats consumer pause
	ownReadFloor
	ownFindStart
	ownReplaceTable
	ownRecordStart
	ownCopyIDs
	ownCheckStart
	ownSchema
	ownBlocks
)

// ownConsumer is the textbook's consumer, which the manual replaces with inbox.Serve.
type ownConsumer struct {
	*fixture.Scene
	shell    *terminal
	name     string // of the JetStream consumer
	blocks   []string
	pool     *pgxpool.Pool
	consumer jetstream.Consumer
	idPrefix string             // makes its ids differ from Nats-Msg-Id
	acksLost atomic.Bool        // it commits, and does not ack
	unacked  chan jetstream.Msg // if not nil, it takes the first message in place of its ack
}

func newOwnConsumer(t *testing.T, idPrefix string) *ownConsumer {
	t.Helper()
	o := &ownConsumer{Scene: fixture.SceneOf(t, harness.New(t, harness.Config{})), shell: newTerminal(t), idPrefix: idPrefix}
	o.name = "shipping"
	if idPrefix != "" {
		o.unacked = make(chan jetstream.Msg, 1)
	}
	o.shell.env = append(o.shell.env, "CONSUMER_DATABASE_URL="+o.Database, "NATS_URL="+o.NC.ConnectedUrl())
	page := strings.NewReplacer("\n   ", "\n", "OUTBOX", o.StreamName).Replace(reference.ManualPage(t, "from-a-consumer.md"))
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(page, -1) {
		o.blocks = append(o.blocks, block[1])
	}
	if len(o.blocks) != ownBlocks {
		t.Fatalf("the page has %d blocks, want %d", len(o.blocks), ownBlocks)
	}
	var err error
	o.pool, err = pgxpool.New(t.Context(), o.Database)
	o.Must(err)
	t.Cleanup(o.pool.Close)
	o.Exec(`CREATE TABLE processed_events (event_id text PRIMARY KEY); CREATE TABLE effects (event_id text)`)
	return o
}

// inBackground runs work until stop is called.
func (o *ownConsumer) inBackground(work func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(o.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := work(ctx); err != nil {
			o.T.Error(err)
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	o.T.Cleanup(stop)
	return stop
}

func (o *ownConsumer) produce(ctx context.Context) error {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for ; ctx.Err() == nil; <-tick.C {
		if _, err := o.pool.Exec(context.WithoutCancel(ctx), `INSERT INTO outbox (topic, payload) VALUES ('a', '1')`); err != nil {
			return err
		}
	}
	return nil
}

func (o *ownConsumer) consume(ctx context.Context) error {
	const apply = `WITH new AS (INSERT INTO processed_events VALUES ($1::text || $2::text) ON CONFLICT DO NOTHING RETURNING 1)
		INSERT INTO effects SELECT $2 FROM new`
	messages, err := o.consumer.Messages()
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, messages.Stop)()
	for {
		m, err := messages.Next()
		if errors.Is(err, jetstream.ErrMsgIteratorClosed) {
			return nil
		}
		if err != nil {
			return err
		}
		if _, err := o.pool.Exec(context.WithoutCancel(ctx), apply, o.idPrefix, m.Headers().Get(jetstream.MsgIDHeader)); err != nil {
			return err
		}
		if o.acksLost.Load() {
			continue
		}
		select {
		case o.unacked <- m:
			continue
		default:
		}
		if err := m.DoubleAck(context.WithoutCancel(ctx)); err != nil {
			return err
		}
	}
}

// awaitMore waits until a table has grown by 20 rows.
func (o *ownConsumer) awaitMore(table string) {
	o.T.Helper()
	o.Await(`(SELECT count(*) FROM `+table+`) >= $1::text::int + 20`, o.Text(`SELECT count(*) FROM `+table))
}

func (o *ownConsumer) info() *jetstream.ConsumerInfo {
	o.T.Helper()
	info, err := o.consumer.Info(o.T.Context())
	o.Must(err)
	return info
}

func (o *ownConsumer) service(databaseURL string) inbox.Service {
	return inbox.Service{
		Name: o.name, Stream: o.StreamName, DatabaseURL: databaseURL, NATSURL: o.NC.ConnectedUrl(),
		Config:            inbox.Config{Log: sandbox.Logger(o.T)},
		ConfigureConsumer: func(c *jetstream.ConsumerConfig) { c.DeliverPolicy = jetstream.DeliverNewPolicy },
		Handle: func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
			_, err := tx.Exec(ctx, `INSERT INTO effects VALUES ($1)`, m.ID)
			return err
		},
	}
}

func (o *ownConsumer) serve(databaseURL string) (stop func()) {
	return o.inBackground(func(ctx context.Context) error { return inbox.Serve(ctx, o.service(databaseURL)) })
}

// paste runs blocks of the page. The command nats prints the server's present answer about the consumer.
func (o *ownConsumer) paste(blocks ...string) string {
	o.T.Helper()
	answer, err := o.NC.RequestWithContext(o.T.Context(), "$JS.API.CONSUMER.INFO."+o.StreamName+"."+o.name, nil)
	o.Must(err)
	o.shell.writeFile("info.json", string(answer.Data))
	return o.shell.paste(append([]string{"nats() { cat info.json; }", o.blocks[ownNames], "name=" + o.name}, blocks...)...)
}

// The producer writes throughout. With equal ids, the old consumer stops with effects that it has not acked. With other
// ids, JetStream gives its first message up, so that its ack floor stays behind.
func TestFromAConsumerOfYourOwn(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, idPrefix := range map[string]string{"equal ids": "", "other ids": "order "} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := newOwnConsumer(t, idPrefix)
			var err error
			o.consumer, err = o.JS.CreateConsumer(t.Context(), o.StreamName, jetstream.ConsumerConfig{
				Durable: "shipping", MaxDeliver: 1, AckWait: time.Hour,
			})
			o.Must(err)
			o.Run()
			stopOld := o.inBackground(o.consume)
			stopProducer := o.inBackground(o.produce)
			o.awaitMore("effects")
			if err := inbox.Serve(o.Context(), o.service(o.Database)); !errors.Is(err, inbox.ErrTables) {
				t.Fatalf("before the steps, Serve returns %v", err)
			}
			o.expectRefusalOfTheConsumer()

			start := o.migrate(stopOld)
			stopNew := o.serve(o.Database)
			o.awaitMore("effects")
			if got := strings.TrimSpace(o.paste(o.blocks[ownCheckStart])); got != start {
				t.Errorf("the last step prints %s, want %s", got, start)
			}
			stopNew()
			o.Must(o.JS.DeleteConsumer(t.Context(), o.StreamName, "shipping")) // the next one must not get old messages either
			o.serve(o.Database)
			o.awaitMore("outbox")
			stopProducer()
			o.expectOneEffectEach()
		})
	}
}

// expectRefusalOfTheConsumer starts Serve with tables that it accepts. It must not just ask for a new consumer.
func (o *ownConsumer) expectRefusalOfTheConsumer() {
	o.T.Helper()
	err := inbox.Serve(o.Context(), o.service(sandbox.Database(o.T)))
	if !errors.Is(err, inbox.ErrConsumer) || !strings.Contains(err.Error(), "do not just delete it") {
		o.T.Fatalf("Serve returns %v", err)
	}
}

// migrate follows the steps up to the start of the new service, and returns the recorded start.
func (o *ownConsumer) migrate(stopOld func()) (start string) {
	o.T.Helper()
	differ := regexp.MustCompile(`(?m)^ +0$`).MatchString(o.paste(o.blocks[ownCompareIDs]))
	if differ != (o.idPrefix != "") {
		o.T.Fatalf("the first step says that the ids differ: %t", differ)
	}
	if differ {
		o.drain()
	} else {
		o.acksLost.Store(true)
		o.awaitMore("effects")
	}
	floor := o.readFloor()
	stopOld()
	o.awaitMore("outbox")
	// On a cluster, the start can be the time of acked messages, too.
	const sameBatch = `start=$(relay tail --since $((floor > 3 ? floor - 3 : 1)) --limit 1 --json | jq -r .stored_at)`
	o.paste(floor, o.blocks[ownFindStart], sameBatch, o.blocks[ownReplaceTable], o.blocks[ownRecordStart])
	if differ { // as with a long history, the first messages are not among the acked ones that the step has recorded
		o.Exec(`DELETE FROM processed_events WHERE event_id = ANY ($1)`, o.IDs()[:10])
	} else {
		o.paste(o.blocks[ownCopyIDs])
	}
	o.Must(o.JS.DeleteConsumer(o.T.Context(), o.StreamName, "shipping"))
	return o.Text(`SELECT history ->> 'start' FROM inbox_consumers`)
}

// readFloor pastes the step before the stop, and returns the line that gives a later shell its result.
func (o *ownConsumer) readFloor() string {
	o.T.Helper()
	printed := o.paste(o.blocks[ownReadFloor], `echo "floor=$floor"`)
	if !strings.HasPrefix(printed, "floor=") {
		o.T.Fatalf("the step lists messages without an id:\n%s", printed)
	}
	return printed
}

// drain pauses the old consumer, and waits until no message waits for its ack.
func (o *ownConsumer) drain() {
	o.T.Helper()
	pending := func(n int) {
		sandbox.WaitFor(o.T, harness.Limit, "the acks arrive", func() (bool, error) { return o.info().NumAckPending == n, nil })
	}
	_, err := o.JS.PauseConsumer(o.T.Context(), o.StreamName, "shipping", time.Now().Add(24*time.Hour))
	o.Must(err)
	pending(1)
	o.Must((<-o.unacked).NakWithDelay(time.Millisecond))
	pending(0)
}

func (o *ownConsumer) expectOneEffectEach() {
	o.T.Helper()
	o.WaitConfirmed()
	o.AwaitAcks()
	wrong := o.Text(`SELECT count(*) FROM outbox WHERE (SELECT count(*) FROM effects WHERE event_id = id::text) <> 1`)
	if wrong != "0" {
		o.T.Errorf("%s events have no effect, or several", wrong)
	}
	if report := o.MustDo("verify", "--inbox-url", o.Database); !strings.Contains(report, "before_start") {
		o.T.Errorf("verify counts no message before the start:\n%s", report)
	}
	o.shell.env = append(o.shell.env, "RELAY_INBOX_URL="+o.Database, "RELAY_STREAM="+o.StreamName)
	watcher := o.shell.launch("true && relay inbox watch --listen=127.0.0.1:0")
	sandbox.WaitFor(o.T, harness.Limit, "the watcher counts no loss", func() (bool, error) {
		return strings.Contains(watcher.Tail(), "checked: no effect is lost"), errors.New(watcher.Tail())
	})
}

func TestInboxInASchemaBesideTheOldTable(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	o := newOwnConsumer(t, "")
	o.shell.paste(o.blocks[ownSchema])
	o.shell.open("from-a-consumer.md", "Make room")
	databaseURL := o.Database + "&" + o.shell.quoted("options=")
	o.serve(databaseURL)
	o.Await(`EXISTS (SELECT FROM inbox.inbox_consumers WHERE durable = 'shipping')`)
	o.Deliver(3)
	o.AwaitAcks()
	o.Await(`(SELECT count(*) FROM effects) = 3 AND NOT EXISTS (SELECT FROM public.processed_events)`)
	o.MustDo("verify", "--inbox-url", databaseURL)
}
