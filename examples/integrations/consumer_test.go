package integrations

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/relaytest"
)

// A newer version of the service has added a subject, and then an old replica starts.
func TestConsumeKeepsTheFilterOfAnExistingConsumer(t *testing.T) {
	db, config := servers(t)
	relaytest.Start(t, config)
	nc, err := nats.Connect(config.NATS.URL)
	check(t, err)
	defer nc.Close()
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(time.Minute))
	check(t, err)
	newer := inbox.ConsumerConfig("shipping")
	newer.FilterSubject = "outbox.order.*"
	shipping, err := js.CreateConsumer(t.Context(), "OUTBOX", newer)
	check(t, err)
	check(t, pgx.BeginFunc(t.Context(), db, func(tx pgx.Tx) error { return Place(t.Context(), tx, "ann") }))

	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	check(t, Consume(ctx, js, db, func(inbox.Message, inbox.Outcome) { stop() }))
	info, err := shipping.Info(t.Context())
	check(t, err)
	if n := count(t, db, "shipments"); n != 1 || info.Config.FilterSubject != newer.FilterSubject {
		t.Errorf("%d shipments, and the filter is %q", n, info.Config.FilterSubject)
	}
}

// A good and a malformed event go from the writer through relay to inbox.Run.
func TestConsumer(t *testing.T) {
	spans := tracetest.NewSpanRecorder()
	otel.SetTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans)))
	otel.SetTextMapPropagator(propagation.TraceContext{})
	db, config := servers(t)
	relay := relaytest.Start(t, config)
	nc, err := nats.Connect(config.NATS.URL)
	check(t, err)
	defer nc.Close()
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(time.Minute))
	check(t, err)

	request, writer := otel.Tracer("orders").Start(t.Context(), "POST /orders")
	check(t, pgx.BeginFunc(request, db, func(tx pgx.Tx) error {
		_, err := Events.Insert(request, tx, placed(orderID(1)), outbox.Draft{Topic: "order.placed", Payload: []byte(`"no order"`)})
		return err
	}))
	writer.End()

	registry := prometheus.NewRegistry()
	observe := Metrics(registry, db, "shipping")
	ctx, stop := context.WithCancel(t.Context())
	var consumer sync.WaitGroup
	defer consumer.Wait()
	defer stop()
	consumer.Go(func() {
		if err := Consume(ctx, js, db, observe); err != nil {
			t.Error(err)
		}
	})
	sandbox.WaitFor(t, time.Minute, "the metrics count both events", func() (bool, error) {
		families, err := registry.Gather()
		check(t, err)
		got := map[string]float64{}
		for _, family := range families {
			for _, m := range family.Metric {
				got[family.GetName()+" "+m.Label[len(m.Label)-1].GetValue()] = m.GetCounter().GetValue() + m.GetGauge().GetValue()
			}
		}
		return got["inbox_attempts_total handled"] == 1 && got["inbox_attempts_total dead_lettered"] == 1 && got["inbox_dead_letters shipping"] == 1,
			fmt.Errorf("%v", got)
	})

	t.Run("an overdue held event", func(t *testing.T) {
		// The service's own Name would have the event handled.
		other := prometheus.NewRegistry()
		Metrics(other, db, "stopped")
		overdue := func() float64 {
			families, err := other.Gather()
			check(t, err)
			for _, family := range families {
				if family.GetName() == "inbox_held_overdue_seconds" {
					return family.Metric[0].GetGauge().GetValue()
				}
			}
			return -1
		}
		before := overdue()
		_, err := db.Exec(t.Context(), `INSERT INTO inbox_held (consumer, aggregate_id, event_id, stream, stream_sequence, subject, headers, payload, due_at)
			VALUES ('stopped', '1', '1', 'OUTBOX', 1, 'outbox.order', '{}', '', now() - interval '1 hour')`)
		check(t, err)
		if after := overdue(); before != 0 || after < 3600 {
			t.Errorf("overdue by %v s without the event, and by %v s with it", before, after)
		}
	})

	t.Run("one trace", func(t *testing.T) {
		got := map[codes.Code]bool{}
		for _, span := range spans.Ended()[1:] {
			got[span.Status().Code] = true
			if !span.Parent().Equal(writer.SpanContext().WithRemote(true)) {
				t.Errorf("the parent of %q is %v", span.Name(), span.Parent().SpanID())
			}
		}
		if !maps.Equal(got, map[codes.Code]bool{codes.Unset: true, codes.Error: true}) {
			t.Errorf("the handler's spans: %v", got)
		}
	})
	m := relay.Published(t)[0]
	t.Run("pruning", func(t *testing.T) {
		ctx := t.Context()
		stream, err := js.Stream(ctx, "OUTBOX")
		check(t, err)
		shipping, err := stream.Consumer(ctx, "shipping")
		check(t, err)
		week := stream.CachedInfo().Config
		week.MaxAge = 7 * 24 * time.Hour
		_, err = js.UpdateStream(ctx, week)
		check(t, err)
		_, err = db.Exec(ctx, `UPDATE processed_events SET processed_at = now() - interval '12 days' WHERE event_id = $1`, m.ID)
		check(t, err)
		check(t, Prune(ctx, stream, shipping, db))
		if n := count(t, db, "processed_events"); n != 1 {
			t.Errorf("%d ids are left, want the recent one", n)
		}
	})
	t.Run("forwarding", func(t *testing.T) {
		name := sandbox.Name(t)
		target, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: name})
		check(t, err)
		_, err = js.Publish(ctx, name, nil) // now the sequences of the two streams differ
		check(t, err)
		if _, err := js.PublishMsg(ctx, &nats.Msg{Subject: name, Header: m.Header}); err == nil {
			t.Errorf("the stream takes the original headers: %v", m.Header)
		}
		check(t, Forward(ctx, js, name, m))
		check(t, Forward(ctx, js, name, m))
		last, err := target.GetLastMsgForSubject(ctx, name)
		check(t, err)
		if last.Sequence != 2 || last.Header.Get("traceparent") == "" {
			t.Errorf("%+v", last)
		}
	})
}
