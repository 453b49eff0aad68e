package commands

import (
	"context"
	"encoding/json"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/consumer/effects"
	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/internal/sandbox"
)

// releases plays the releases of a service on Serve. Its handlers also write to the table witness, which no restore
// touches, so that table tells what a restore has lost.
type releases struct {
	*billing
	stop func()
}

func newReleases(t *testing.T, topics ...string) *releases {
	w := newWorld(t)
	r := &releases{billing: newBilling(w, w.database, inbox.ConsumerConfig("billing")), stop: func() {}}
	r.exec(`CREATE SCHEMA outside; CREATE TABLE outside.witness (event_id text)`)
	r.filter(topics...)
	r.startRelay()
	r.release(topics...)
	return r
}

// release replaces the running replica with one that handles these topics, and waits until that has recorded its filter.
func (r *releases) release(topics ...string) {
	r.t.Helper()
	r.stop()
	service := inbox.Service{
		Name: r.name, Stream: r.stream, DatabaseURL: r.database, NATSURL: r.js().Conn().ConnectedUrl(),
		Subjects: r.filterConfig(topics...).FilterSubjects, Config: inbox.Config{Log: sandbox.Logger(r.t)},
		Handle: func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
			_, err := tx.Exec(ctx, `WITH effect AS (INSERT INTO effects VALUES ($1)) INSERT INTO outside.witness VALUES ($1)`, m.ID)
			return err
		},
	}
	r.awaitRequests(false)
	ctx, cancel := context.WithCancel(sandbox.Patient(r.t))
	var running sync.WaitGroup
	running.Go(func() {
		if err := inbox.Serve(ctx, service); err != nil {
			r.t.Error(err)
		}
	})
	r.stop = func() {
		cancel()
		running.Wait()
	}
	r.t.Cleanup(r.stop)
	r.awaitRequests(true)
}

func (r *releases) awaitRequests(waiting bool) {
	r.t.Helper()
	sandbox.WaitFor(r.t, time.Minute, "the service's pull requests begin or end", func() (bool, error) {
		info, err := r.consumer.Info(r.t.Context())
		return err == nil && (info.NumWaiting > 0) == waiting, err
	})
}

// work commits events in one transaction each, and waits for the acks. The filter must match the last topic.
func (r *releases) work(topics ...string) {
	r.t.Helper()
	for _, topic := range topics {
		r.exec(`INSERT INTO outbox (topic, payload) VALUES ($1, '{}')`, topic)
	}
	events := r.number(`SELECT count(*) FROM outbox`)
	sandbox.WaitFor(r.t, time.Minute, "the events are acked", func() (bool, error) {
		info, err := r.consumer.Info(r.t.Context())
		return err == nil && info.AckFloor.Stream == events, err
	})
}

func (r *releases) number(query string) (n uint64) {
	r.t.Helper()
	r.check(r.pool.QueryRow(r.t.Context(), query).Scan(&n))
	return n
}

// forEachTable runs a statement for each table of the service, whose name replaces %1$I.
func (r *releases) forEachTable(statement string) {
	r.t.Helper()
	r.exec(`DO $$ DECLARE t text; BEGIN
		FOR t IN SELECT tablename FROM pg_tables WHERE schemaname = 'public' AND tablename ~ '^(inbox_|processed_events|effects)' LOOP
		EXECUTE format('` + statement + `', t); END LOOP; END $$`)
}

func (r *releases) dump() { r.forEachTable(`CREATE TABLE outside.%1$I AS TABLE %1$I`) }

func (r *releases) restore() {
	r.stop()
	r.forEachTable(`TRUNCATE %1$I; INSERT INTO %1$I OVERRIDING SYSTEM VALUE TABLE outside.%1$I`)
}

// expectTruth demands that verify and the watcher count as lost just the effects that only the witness has.
func (r *releases) expectTruth(lost uint64) {
	r.t.Helper()
	if missing := r.number(`SELECT count(*) FROM (TABLE outside.witness EXCEPT TABLE effects) lost`); missing != lost {
		r.t.Fatalf("%d effects are lost, want %d", missing, lost)
	}
	var answer struct{ Consumers []effects.Balance }
	got := relay(r.t, r.env, "verify --effects --json")
	r.check(json.Unmarshal([]byte(got.stdout), &answer))
	if counts := answer.Consumers[0].Counts; counts[effects.Lost] != lost || counts[effects.Unknown] > 0 {
		r.t.Fatalf("verify counts %v, want %d lost", counts, lost)
	}
	watcher := r.startWatcher("--listen=127.0.0.1:0")
	watcher.awaitSeries(`inbox_lost_effects.* ` + strconv.FormatUint(lost, 10))
	watcher.stop()
}

// moveStream backs the stream up, removes it, and restores it, with the requests of the nats command.
func (r *releases) moveStream() {
	r.t.Helper()
	r.stop()
	created := r.consumer.CachedInfo().Created
	sandbox.WaitFor(r.t, time.Minute, "a new time of creation is no rounding error", func() (bool, error) {
		return time.Since(created) > 2*time.Second, nil
	})
	nc := r.js().Conn()
	ask := func(subject string, body []byte, answer interface{ ToError() error }) {
		r.t.Helper()
		response, err := nc.Request(subject, body, sandbox.Patience)
		r.check(err)
		if answer != nil {
			r.check(json.Unmarshal(response.Data, answer))
			r.check(answer.ToError())
		}
	}
	delivered, err := nc.SubscribeSync(nats.NewInbox())
	r.check(err)
	var snapshot server.JSApiStreamSnapshotResponse
	ask("$JS.API.STREAM.SNAPSHOT."+r.stream, []byte(`{"deliver_subject": "`+delivered.Subject+`"}`), &snapshot)
	var archive []byte
	for {
		chunk, err := delivered.NextMsg(sandbox.Patience)
		r.check(err)
		if len(chunk.Data) == 0 {
			break
		}
		archive = append(archive, chunk.Data...)
		if chunk.Reply != "" {
			r.check(chunk.Respond(nil))
		}
	}

	r.check(r.js().DeleteStream(r.t.Context(), r.stream))
	request, err := json.Marshal(server.JSApiStreamRestoreRequest{Config: *snapshot.Config, State: *snapshot.State})
	r.check(err)
	var restore server.JSApiStreamRestoreResponse
	ask("$JS.API.STREAM.RESTORE."+r.stream, request, &restore)
	ask(restore.DeliverSubject, archive, nil)
	ask(restore.DeliverSubject, nil, &server.JSApiStreamCreateResponse{})
	info, err := r.consumer.Info(r.t.Context())
	r.check(err)
	if info.Created.Sub(created) < time.Second {
		r.t.Fatal("the consumer has kept its time of creation, so the move tests nothing")
	}
}

// The second subject overlaps the first. The redelivery must not apply its events from before the release.
func TestEffectsLostByARestoreToBeforeARelease(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	r := newReleases(t, "order.placed")
	r.work("order.refunded", "order.placed")
	r.dump()
	r.work("order.refunded", "order.placed")
	r.release("order.*")
	r.work("order.refunded", "order.placed", "order.refunded")
	r.expectTruth(0)

	r.restore()
	r.expectTruth(4)
	r.release("order.*")
	r.expectTruth(4)
	r.redeliver("4 lost events")
	r.expect("", exitOK, effectCounts{effects.Handled: 5, effects.Filtered: 2})
	r.expectOnce(5)
}

// A replica of release 0.12.0 widens the filter as an edit by hand does: it keeps the metadata, and adds nothing to it.
func TestEffectsAfterAMoveOfTheStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	r := newReleases(t, "placed")
	r.work("refunded", "refunded", "placed")
	r.release("placed", "refunded")
	r.work("refunded", "placed")
	r.editFilter("placed", "refunded", "paid")
	r.release("placed", "refunded", "paid")
	r.work("paid")

	r.moveStream()
	r.expectTruth(0)
	r.release("placed", "refunded", "paid")
	r.expectTruth(0)
	watcher := r.startWatcher("--listen=127.0.0.1:0")
	watcher.awaitSeries(`inbox_filter_narrowed_timestamp_seconds.* 0`)
	watcher.stop()
	r.lose("refunded")
	r.lose("paid")
	r.expectTruth(2)

	// The manual's statements make the filtered messages count as lost.
	r.stop()
	r.exec(r.statementOf("reference/effects.md", "- 'filters'"))
	r.release("placed", "refunded", "paid")
	r.exec(r.statementOf("reference/effects.md", "#- '{filters,0,first}'"))
	r.expect("", exitVerdict, effectCounts{effects.Handled: 2, effects.Lost: 4})
}

// editFilter stops the service, and changes the filter alone, as nats consumer edit does.
func (r *releases) editFilter(topics ...string) {
	r.t.Helper()
	r.stop()
	info, err := r.consumer.Info(r.t.Context())
	r.check(err)
	config := info.Config
	config.FilterSubject = ""
	config.FilterSubjects = r.filterConfig(topics...).FilterSubjects
	_, err = r.js().UpdateConsumer(r.t.Context(), r.stream, config)
	r.check(err)
}

// The subject's first time in the filter begins without Serve, so only the database has seen it.
func TestEffectsOfASubjectThatIsAddedAgain(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	r := newReleases(t, "placed")
	r.work("refunded", "placed")
	r.dump()
	r.editFilter("placed", "refunded")
	r.release("placed", "refunded")
	r.work("refunded", "placed")
	r.editFilter("placed")
	r.release("placed")
	r.work("refunded", "refunded", "placed")
	r.release("placed", "refunded")
	r.work("refunded", "placed")
	r.expectTruth(0)

	r.restore()
	r.release("placed", "refunded")
	r.expectTruth(5)
	r.moveStream()
	r.release("placed", "refunded")
	r.expectTruth(5)
}

// In a cluster, such a consumer begins some time after its creation. The test plays that by an ack without a record.
func TestVerifyExcusesTheFirstSecondsOfANewConsumer(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	b := newBilling(w, w.database, inbox.ConsumerConfig("billing"))
	b.exec(`INSERT INTO inbox_horizons VALUES ('billing')`)
	b.recreate(jetstream.ConsumerConfig{Durable: "billing", DeliverPolicy: jetstream.DeliverNewPolicy})
	for _, id := range []string{"skipped", "handled"} {
		_, err := b.js().Publish(t.Context(), strings.ToLower(b.stream)+".order", nil, jetstream.WithMsgID(id))
		b.check(err)
		message, err := b.consumer.Next()
		b.check(err)
		b.check(message.DoubleAck(t.Context()))
	}
	b.exec(`INSERT INTO processed_events (consumer, event_id) VALUES ('billing', 'handled')`)
	b.expect("", exitOK, effectCounts{effects.Handled: 1})
	if n := b.unjudged().Consumers[0].BeforeStart; n != 1 {
		t.Errorf("before_start is %d, want 1", n)
	}
	watcher := b.startWatcher("--listen=127.0.0.1:0")
	watcher.awaitSeries(`inbox_lost_effects.* 0`)
	watcher.stop()

	b.exec(`INSERT INTO inbox_consumers VALUES ($1, 'billing start', 'billing', $2)`, b.stream, inboxrow.Start{At: time.Now()}.String())
	b.expect("", exitVerdict, effectCounts{effects.Handled: 1, effects.Lost: 1})
	b.startWatcher("--listen=127.0.0.1:0").awaitSeries(`inbox_lost_effects.* 1`)
}

// The test plays a consumer without package inbox, whose filters nothing records.
func TestEffectsOfASubjectAddedInAnotherLanguage(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	b := newBilling(w, w.database, jetstream.ConsumerConfig{Durable: "billing"})
	b.exec(`INSERT INTO inbox_horizons VALUES ('billing')`)
	filter := func(topics ...string) {
		config := jetstream.ConsumerConfig{Durable: "billing", FilterSubjects: b.filterConfig(topics...).FilterSubjects}
		_, err := b.js().UpdateConsumer(t.Context(), b.stream, config)
		b.check(err)
	}
	filter("placed")
	for _, topic := range []string{"refunded", "placed"} {
		_, err := b.js().Publish(t.Context(), strings.ToLower(b.stream)+"."+topic, nil, jetstream.WithMsgID(topic))
		b.check(err)
	}
	message, err := b.consumer.Next()
	b.check(err)
	b.exec(`INSERT INTO processed_events (consumer, event_id) VALUES ('billing', 'placed')`)
	b.check(message.DoubleAck(t.Context()))
	b.expect("", exitOK, effectCounts{effects.Handled: 1})

	filter("placed", "refunded")
	b.expect("", exitVerdict, effectCounts{effects.Handled: 1, effects.Lost: 1})
	b.exec(b.statementOf("any-language.md", "VALUES ('shipping', now())"))
	b.expect("", exitOK, effectCounts{effects.Handled: 1, effects.Pruned: 1})
	watcher := b.startWatcher("--listen=127.0.0.1:0")
	watcher.awaitSeries(`inbox_lost_effects.* 0`)
	watcher.awaitSeries(`inbox_forgotten_seconds.* [0-9.]*[1-9][0-9.]*`)
}
