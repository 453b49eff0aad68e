package replication

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/outbox"
)

// Peek reads the pending events of a slot and confirms nothing: the next session gets them again. It calls visit for
// each message until visit returns false, or ctx ends. Meanwhile nobody else can hold the slot, unless cfg.Copy is set.
func Peek(
	ctx context.Context, base *pgconn.Config, cfg Config, decoder *outbox.Decoder,
	visit func(s *Session, m Message, ev *outbox.Event) (more bool),
) error {
	s, err := Open(ctx, base, cfg, decoder)
	if err != nil {
		return err
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_ = s.Close(ctx) // nothing was confirmed, so nothing can be lost
	}()
	defer context.AfterFunc(ctx, s.Wake)()
	var ev outbox.Event
	for ctx.Err() == nil {
		due, err := s.Report(time.Now(), false)
		if err != nil {
			return err
		}
		m, err := s.Next(due, &ev)
		if err != nil {
			return err
		}
		if m.Kind != None && !visit(s, m, &ev) {
			return nil
		}
	}
	return ctx.Err()
}

// copySlot makes a temporary copy of the slot, which ends with the session, and returns its name. If the server
// refuses, as it does at max_replication_slots, copySlot returns the name of the slot itself, and no error.
func (s *Session) copySlot(ctx context.Context, slot string) (string, error) {
	name := fmt.Sprintf("relay_peek_%d", s.PID())
	err := s.conn.Exec(ctx, fmt.Sprintf("SELECT pg_copy_logical_replication_slot('%s', '%s', true)", slot, name)).Close()
	if errors.As(err, new(*pgconn.PgError)) {
		return slot, nil
	}
	if err != nil {
		return "", fmt.Errorf("copy slot %q: %w", slot, err)
	}
	return name, nil
}
