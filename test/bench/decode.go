package main

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/replication"
)

// decodeOnly measures the drain without the publishing. It reads and decodes a backlog with the relay's own session and
// decoder into a window of the relay's size, and then drops the events.
func decodeOnly(ctx context.Context, in input, m *meter) error {
	table, err := outbox.ParseTable(outbox.DefaultTable)
	if err != nil {
		return err
	}
	template, err := outbox.ParseTemplate(in.Subject)
	if err != nil {
		return err
	}
	config, err := pgx.ParseConfig(in.Database)
	if err != nil {
		return err
	}
	decoder := outbox.NewDecoder([]outbox.Table{table}, outbox.Layout{Subject: template})
	session, err := replication.Open(ctx, &config.Config, replication.Config{
		Slot: in.Slot, Publication: in.Publication, Timeout: time.Hour, // nothing is confirmed here
	}, decoder)
	if err != nil {
		return err
	}
	defer session.Close(context.WithoutCancel(ctx)) //nolint:errcheck // the events were read
	const window = 8192
	events := make([]outbox.Event, window)
	var deadline time.Time
	for n := 0; n < in.Events; {
		if !session.Buffered() { // as in the pump: read the clock once per read, not once per message
			deadline = time.Now().Add(time.Second)
		}
		msg, err := session.Next(deadline, &events[n%window])
		if err != nil {
			return fmt.Errorf("event %d: %w", n+1, err)
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if msg.Kind == replication.None { // a status update wakes a walsender that sleeps through a commit
			if err := session.Flush(time.Now()); err != nil {
				return err
			}
		}
		if msg.Kind != replication.Event {
			continue
		}
		if n == 0 {
			m.start()
		}
		if n++; n < in.Events {
			events[n%window] = outbox.Event{}
		}
	}
	m.stop()
	if in.Local {
		m.walsender = spentBy(int(session.PID())).cpu
	}
	return nil
}
