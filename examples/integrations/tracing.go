package integrations

import (
	"context"

	"github.com/jackc/pgx/v5"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/outbox"
)

// Events writes the caller's trace context into each event's headers. Both services must call otel.SetTextMapPropagator:
// the default propagates nothing.
var Events = outbox.Writer{
	Inject: func(ctx context.Context, c outbox.Carrier) { otel.GetTextMapPropagator().Inject(ctx, c) },
}

// Handler is the type of inbox.Config.Handle.
type Handler = func(context.Context, pgx.Tx, inbox.Message) error

// Traced gives each attempt a span below the span that wrote the event.
func Traced(handle Handler) Handler {
	return func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		ctx = otel.GetTextMapPropagator().Extract(ctx, m.Carrier())
		ctx, span := otel.Tracer("shipping").Start(ctx, "process "+m.Stream, trace.WithSpanKind(trace.SpanKindConsumer),
			trace.WithAttributes(attribute.String("messaging.destination.name", m.Subject), attribute.String("messaging.message.id", m.ID)))
		defer span.End()
		err := handle(ctx, tx, m)
		if err != nil {
			span.SetStatus(codes.Error, err.Error())
		}
		return err
	}
}
