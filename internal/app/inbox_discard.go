package app

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/urfave/cli/v2"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/text/human"
)

func (a *app) discardCommand() *cli.Command {
	s := newEffectSettings("`URL` of the consumer's database")
	event := newSetting("event", "", "`id` of an event to discard; repeatable")
	event.repeat = true
	return a.command("discard", "discard dead letters permanently, which releases the events held behind them", groupOutput,
		[]*setting{s.address, s.consumer, event}, func(*common) work {
			i := a.readInbox(s.address)
			ids := a.reader.texts(event)
			i.consumer = a.reader.text(s.consumer)
			a.require(s.address, s.consumer, event)
			return func(ctx context.Context, c common) error { return a.inboxDiscard(ctx, i.under(c), ids) }
		})
}

// inboxDiscard discards the consumer's dead letters with these ids, all in one transaction, and prints the result.
func (a *app) inboxDiscard(ctx context.Context, i consumerInbox, ids []string) error {
	const undefinedTable = "42P01"
	var fix string // set below for an error that has one
	err := i.with(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		i.warnIfUnknown(ctx, conn)
		err := discardAll(ctx, conn, i.consumer, ids)
		if refused, ok := errors.AsType[*pgconn.PgError](err); ok && refused.Code == undefinedTable {
			// The error is not wrapped, because i.with would then blame a missing inbox_dead.
			fix = "relay outbox ddl --inbox  # prints what to run in the consumer's database"
			return fmt.Errorf("the inbox's tables are missing or of an earlier version: %s", refused.Message)
		}
		if errors.Is(err, inbox.ErrNotDead) {
			fix = "relay inbox dead" + i.flags() +
				"\nan event in the stream or in inbox_held can be discarded only once it has become a dead letter"
		}
		return err
	})
	switch {
	case fix != "":
		return &finding.Error{Err: err, Fix: fix}
	case err != nil:
		return err
	case i.json:
		return human.PrintJSON(a.stdout, map[string][]string{"discarded": ids})
	}
	return a.printf("discarded %s\n", human.Plural(len(ids), "event", "events"))
}

// discardAll discards a consumer's dead letters with these ids in one transaction.
func discardAll(ctx context.Context, conn *pgx.Conn, consumer string, ids []string) error {
	return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		for _, id := range ids {
			// Discard claims the event first, and so would wait for a handler that hangs on an event that is not dead.
			if _, err := inbox.FindDead(ctx, tx, consumer, id); err != nil {
				return err
			}
			if err := inbox.Discard(ctx, tx, consumer, id); err != nil {
				return err
			}
		}
		return nil
	})
}
