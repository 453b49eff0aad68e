package app

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/consumer/effects"
	"github.com/relay/relay/stream"
)

// noRecord is the effect of an event that a consumer has acked, and of which its database knows nothing.
const noRecord effects.State = "no_record"

// findEffects asks the consumers' database what has become of the event, for each consumer to which JetStream has
// delivered it. It fills in that consumer's record and dead letter in t.Consumers.
//
// A role may have the right to read only inbox_dead. Once it is refused the records, they are not tried again, and only
// the dead letters are looked up.
func (t *traced) findEffects(ctx context.Context, i consumerInbox) error {
	if !slices.ContainsFunc(t.Consumers, tracedConsumer.delivered) {
		return nil
	}
	return i.with(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		db, err := effects.Open(ctx, conn, i.Stream)
		if err != nil && !lacksPrivilege(err) {
			return err
		}
		mayReadRecords := err == nil
		for n := range t.Consumers {
			c := &t.Consumers[n]
			if !c.delivered() {
				continue
			}
			name := c.Name // until readRecord finds its name in the database
			recordedID := ""
			if mayReadRecords {
				name, recordedID, err = c.readRecord(ctx, db, t.stored)
				if err != nil && !lacksPrivilege(err) {
					return err
				}
				mayReadRecords = err == nil
			}
			i.consumer = name
			if err := c.readDead(ctx, conn, i, cmp.Or(recordedID, t.ID)); err != nil {
				return err
			}
		}
		return nil
	})
}

// lacksPrivilege reports whether PostgreSQL has refused a query with insufficient_privilege.
func lacksPrivilege(err error) bool {
	refused, ok := errors.AsType[*pgconn.PgError](err)
	return ok && refused.Code == "42501"
}

func (c tracedConsumer) delivered() bool {
	return c.Progress == stream.Done || c.Progress == stream.InWork
}

// readRecord looks up the consumer's record of a message in db, and sets c.Effect and c.EffectAt from it. name is the
// consumer's name in the database, or its JetStream name if the database does not know it; it is valid even with an
// error. id is the event's id in the record, "" without a record.
func (c *tracedConsumer) readRecord(ctx context.Context, db *effects.Database, m *stream.Message) (name, id string, err error) {
	if name, err = db.NameOf(ctx, c.Name); err != nil || name == "" {
		return c.Name, "", err
	}
	history, err := db.History(ctx, &c.consumer, name)
	if err != nil {
		return name, "", err
	}
	records, err := db.Records(ctx, history.Names, []stream.Message{*m})
	if err != nil {
		return name, "", err
	}
	r := records[0]
	c.Effect = r.State
	c.repaired = m.Repaired
	if r.State == "" && c.Progress == stream.Done {
		c.Effect = noRecord
	}
	settled := r.State == effects.Handled || r.State == effects.Discarded
	if settled && !r.At.IsZero() {
		c.EffectAt = new(r.At.UTC())
	}
	return cmp.Or(r.Name, name), r.ID, nil
}

// readDead sets Dead and Retry if the consumer has a dead letter of the event. It looks for one if the record says so,
// or if the consumer has acked the event and no record shows it as handled.
func (c *tracedConsumer) readDead(ctx context.Context, conn *pgx.Conn, i consumerInbox, id string) error {
	ackedUnhandled := c.Progress == stream.Done && c.Effect != effects.Handled
	if c.Effect != effects.Dead && !ackedUnhandled {
		return nil
	}
	dead, err := inbox.FindDead(ctx, conn, i.consumer, id)
	if errors.Is(err, inbox.ErrNotDead) {
		return nil
	}
	if err != nil {
		return err
	}
	c.Dead = new(deadReportOf(dead))
	c.showDead = i.showLetter(dead.ID)
	if !dead.Asked {
		c.Retry = i.retry(dead.ID)
	}
	return nil
}

// progressText tells how far a consumer has got with the event: by the record in its database where that tells more,
// and otherwise by JetStream. So "handled" needs a record, because an ack proves less.
func (c tracedConsumer) progressText() string {
	switch {
	case c.Effect == effects.Handled && c.EffectAt == nil: // an application's own table may record no time
		return string(c.Effect)
	case c.Effect == effects.Handled && c.repaired:
		return "handled at " + c.EffectAt.Format(time.RFC3339) + " or earlier: a repair's copy renews that time"
	case c.EffectAt != nil: // handled or discarded
		return string(c.Effect) + " at " + c.EffectAt.Format(time.RFC3339)
	case c.Effect == effects.Waiting:
		return "held in the consumer's database: in work, behind an earlier event of its aggregate, or awaiting an attempt"
	case c.Effect == noRecord:
		return "acked, without a record in the consumer's database: pruned, lost, or left out by an earlier filter"
	}
	return progressTexts[c.Progress]
}
