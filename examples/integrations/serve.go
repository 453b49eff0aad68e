package integrations

import (
	"context"

	"github.com/relay/relay/inbox"
)

// Serve ships orders until ctx ends. [Consume] does the same on connections of your own.
func Serve(ctx context.Context, databaseURL, natsURL string) error {
	return inbox.Serve(ctx, inbox.Service{
		Name: "shipping", Subjects: []string{"outbox.order.placed"},
		DatabaseURL: databaseURL, NATSURL: natsURL, Handle: Ship,
	})
}
