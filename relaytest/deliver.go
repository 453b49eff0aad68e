package relaytest

import (
	"bytes"
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/inbox"
)

// DeliverTwice calls a handler of [inbox.Run] twice for each message, and fails the test if it returns an error. The
// first transaction is rolled back, as if the consumer had crashed before its commit; the second commits. That is the
// duplicate which the inbox cannot filter: whatever the handler does outside tx happens twice, unless it is idempotent.
//
// It uses neither NATS nor the inbox's tables. db may be a transaction that the test rolls back.
func DeliverTwice(t testing.TB, db inbox.DB, handle func(context.Context, pgx.Tx, inbox.Message) error, messages ...inbox.Message) {
	t.Helper()
	if len(messages) == 0 {
		t.Fatalf("relaytest: no message to deliver")
	}
	crash := errors.New("crash before the commit")
	for _, m := range messages {
		for i, ending := range []error{crash, nil} {
			delivered := m
			delivered.Data = bytes.Clone(m.Data) // a handler may decode in place
			err := pgx.BeginFunc(t.Context(), db, func(tx pgx.Tx) error {
				if err := handle(t.Context(), tx, delivered); err != nil {
					return err
				}
				return ending
			})
			if !errors.Is(err, ending) {
				t.Fatalf("relaytest: delivery %d of event %q on %q: %v", i+1, m.ID, m.Subject, err)
			}
		}
	}
}
