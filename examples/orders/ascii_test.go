package main

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/harness"
)

const insertEvent = `INSERT INTO outbox (topic, aggregate_id, headers, payload) VALUES ($1, $2, $3, $4)`

// The installed client only claims to be older here.
func TestShippingRefusesAnOldPythonClient(t *testing.T) {
	t.Parallel()
	programs := python(t)
	packages := t.TempDir()
	metadata := filepath.Join(packages, "nats_py-2.14.0.dist-info")
	check(t, os.Mkdir(metadata, 0o700))
	check(t, os.WriteFile(filepath.Join(metadata, "METADATA"), []byte("Name: nats-py\nVersion: 2.14.0\n"), 0o600))
	service := programs.start(t, "PYTHONPATH="+packages, "NATS_URL="+sandbox.JetStream(t).URL(), "DATABASE_URL="+sandbox.Database(t))
	sandbox.WaitFor(t, harness.Limit, "the service names the version that it needs", func() (bool, error) {
		return strings.Contains(service.Tail(), "install 2.17 or later"), nil
	})
	if code, err := service.Wait(t.Context()); code == 0 || err != nil {
		t.Errorf("it ends with exit code %d, %v", code, err)
	}
}

func TestManualsConstraintAdmitsOnlyASCII(t *testing.T) {
	t.Parallel()
	for name, create := range map[string]string{"plain": "", "partitioned": "--partition-by=day"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := harness.New(t, harness.Config{NoSlot: true})
			if create != "" {
				w.Exec(`DROP TABLE outbox`)
				w.MustDo("outbox", "create", create)
			}
			w.Exec(insertEvent, "order.placed", "from before in Zürich", nil, `{}`)
			w.Exec(readPage(t, "any-language.md").block(t, "only_ascii"))

			w.Exec(insertEvent, "order.placed", "city-Z%C3%BCrich ~", `{"Actor": "Jose"}`, `{"city": "Köln"}`)
			w.Exec(insertEvent, "order.placed", nil, nil, `{}`)
			for _, event := range [][]any{
				{"order.geändert", nil, nil, `{}`},
				{"order.placed", "city-Zürich", nil, `{}`},
				{"order.placed", nil, `{"Actor": "José"}`, `{}`},
				{"order.placed", nil, `{"Actor": "Jos\u00e9"}`, `{}`},
			} {
				_, err := w.Conn.Exec(t.Context(), insertEvent, event...)
				if refusal, ok := errors.AsType[*pgconn.PgError](err); !ok || refusal.ConstraintName != "only_ascii" {
					t.Errorf("%q: %v", event, err)
				}
			}
		})
	}
}

// The test plays a client that gets events and never answers, and then the runbook's command of the NATS tool.
func TestRunbookPassesAnUnreadableMessageOn(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	t.Run("in a service that prunes", func(t *testing.T) {
		t.Parallel()
		r := followManual(t)
		r.prune()
		r.passUnreadableMessageOn(1)
	})
	t.Run("in a service without any row, with two events pending", func(t *testing.T) {
		t.Parallel()
		followManual(t).passUnreadableMessageOn(2)
	})
}

// Other events without a record fill the dry run's list, so the reader must choose a time, and first chooses a late one.
func TestRunbookNoticesAnEventThatWasNotPassedOn(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const others = 101
	r := followManual(t)
	r.prune()
	consumer := r.createConsumer(1)
	r.Exec(`INSERT INTO outbox (topic, payload) SELECT 'order.placed', '{"id": "unwanted"}' FROM generate_series(1, $1::int)`, others)
	for range others {
		check(t, r.next(consumer).DoubleAck(t.Context()))
	}
	r.place()
	taken := r.next(consumer)
	check(t, taken.DoubleAck(t.Context()))
	id := taken.Headers().Get(outbox.HeaderMsgID)

	dryRun := readPage(t, "runbook.md").block(t, "--pruned-before never --dry-run")
	redeliverFrom := func(at string) { r.succeeds(strings.Replace(dryRun, "never --dry-run", at, 1)) }
	redeliverFrom(time.Now().Format(time.RFC3339Nano))
	r.startReplica()
	if r.tracesAsHandled(id) {
		t.Fatal("the last step passes an event without an effect")
	}
	redeliverFrom(taken.Headers().Get("Relay-Committed-At"))
	r.expectEffects()
	if !r.tracesAsHandled(id) {
		t.Error("the last step does not pass the handled event")
	}
}

// tracesAsHandled takes the runbook's last step.
func (r *reader) tracesAsHandled(id string) bool {
	command := readPage(r.t, "runbook.md").block(r.t, `relay trace --inbox-url "$CONSUMER_DATABASE_URL" ID`)
	return strings.Contains(r.succeeds(strings.TrimSuffix(command, "ID")+"--relay= "+id), "shipping: handled at")
}

// createConsumer creates the page's JetStream consumer for a test that fetches the messages itself.
func (r *reader) createConsumer(maxAckPending int) jetstream.Consumer {
	var settings jetstream.ConsumerConfig
	check(r.t, json.Unmarshal([]byte(readRecipe(r.t, r.manual).settings), &settings))
	settings.MaxAckPending = maxAckPending
	settings.AckWait = time.Hour // the test ends that wait itself
	consumer, err := r.JS.CreateConsumer(r.t.Context(), "OUTBOX", settings)
	check(r.t, err)
	return consumer
}

func (r *reader) passUnreadableMessageOn(maxAckPending int) {
	t := r.t
	consumer := r.createConsumer(maxAckPending)
	r.Exec(insertEvent, "order.placed", "city-Zürich", nil, `{"id": "unreadable"}`)
	r.orders = append(r.orders, "unreadable")
	r.place()
	var unanswered []jetstream.Msg
	for range maxAckPending {
		unanswered = append(unanswered, r.next(consumer))
	}
	for _, m := range slices.Backward(unanswered) { // JetStream does not redeliver in the stream's order
		check(t, r.expire(m))
	}

	runbook := readPage(t, "runbook.md")
	noted := r.takePending(runbook.block(t, "nats consumer next"))
	dryRun := runbook.block(t, "--pruned-before never --dry-run")
	var listed struct{ Examples struct{ Lost []string } }
	check(t, json.Unmarshal([]byte(r.succeeds(dryRun)), &listed))
	slices.Sort(noted)
	slices.Sort(listed.Examples.Lost)
	if len(noted) != maxAckPending || !slices.Equal(listed.Examples.Lost, noted) {
		t.Fatalf("the dry run lists %q, after %q were taken", listed.Examples.Lost, noted)
	}
	r.succeeds(strings.Replace(dryRun, " --dry-run", "", 1))

	r.startReplica()
	r.expectEffects()
	r.expectVerdict(0, counts{"handled": 2})
	for _, id := range noted {
		if !r.tracesAsHandled(id) {
			t.Errorf("the last step does not pass event %s", id)
		}
	}
}

// takePending plays the command until no ack is outstanding, and returns the events' ids.
func (r *reader) takePending(command string) (ids []string) {
	names := regexp.MustCompile(`^nats consumer next (\w+) (\w+) --ack$`).FindStringSubmatch(command)
	if names == nil {
		r.t.Fatalf("the test cannot play %s", command)
	}
	for {
		consumer, err := r.JS.Consumer(r.t.Context(), names[1], names[2])
		check(r.t, err)
		if consumer.CachedInfo().NumAckPending == 0 {
			return ids
		}
		taken := r.next(consumer)
		check(r.t, taken.DoubleAck(r.t.Context()))
		ids = append(ids, taken.Headers().Get(outbox.HeaderMsgID))
	}
}

func (r *reader) next(consumer jetstream.Consumer) jetstream.Msg {
	m, err := consumer.Next(jetstream.FetchMaxWait(sandbox.Stretch(harness.Limit)))
	check(r.t, err)
	return m
}
