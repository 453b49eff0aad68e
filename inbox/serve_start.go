package inbox

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/inboxdb"
	"github.com/relay/relay/internal/consumer/inboxrow"
)

// To JetStream, "new" means the moment at which a consumer is created, so a consumer that is created again would skip
// its backlog. Serve therefore records the moment at which a Name first asks for it, and creates every consumer from
// there.
const (
	startInsert = `INSERT INTO inbox_consumers (stream, durable, consumer, history) VALUES ($1, $2, $3, $4::text::jsonb)
		ON CONFLICT DO NOTHING`
	startSelect = `SELECT history,
			(SELECT ` + inboxdb.MicrosOf + `pruned_before` + inboxdb.MicrosEnd + ` FROM inbox_horizons h WHERE h.consumer = c.consumer)
		FROM inbox_consumers c WHERE stream = $1 AND durable = $2`
)

// recordedStart is where the consumers of a service begin. The zero value changes no consumer.
type recordedStart struct {
	inboxrow.Start
	prunedBefore time.Time // the pruning horizon; zero: none
}

// decideStart returns the moment from which a service with DeliverNewPolicy gets messages. That is when it first ran
// with this policy, so the first call records the present moment. The result is zero for any other policy, and if the
// tables cannot store a start.
func (s Service) decideStart(
	ctx context.Context, db DB, stream *jetstream.StreamInfo, policy jetstream.DeliverPolicy, log *slog.Logger,
) (start recordedStart, err error) {
	if policy != jetstream.DeliverNewPolicy {
		return start, nil
	}
	err = untilUp(ctx, log, "PostgreSQL", inboxdb.Down, func() (err error) {
		start, err = s.recordStart(ctx, db, stream)
		return err
	})
	if err != nil {
		return start, fmt.Errorf("record the service's start in inbox_consumers: %w", err)
	}
	if start.At.IsZero() {
		log.Warn("the service's start cannot be recorded, so a JetStream consumer that is created again skips its backlog: " +
			"run relay outbox ddl --inbox, and grant this role the privileges on all tables")
	}
	return start, nil
}

// recordStart stores the broker's present time in inbox_consumers as the service's start, unless it has one. It returns
// the stored start, with the pruning horizon. It returns the zero value if the tables are those of an earlier version,
// or this role may not use them all.
func (s Service) recordStart(ctx context.Context, db DB, stream *jetstream.StreamInfo) (start recordedStart, err error) {
	ctx, cancel := context.WithTimeout(ctx, questionTimeout)
	defer cancel()
	now := inboxrow.Start{At: stream.TimeStamp}
	key := inboxrow.StartKey(s.Name)
	err = pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		var tablesUpToDate bool
		err := tx.QueryRow(ctx, `SELECT (`+probeExtension+`) AND (`+probeHistory+`)`, inboxdb.Unprepared).Scan(&tablesUpToDate)
		if err != nil || !tablesUpToDate {
			return err
		}
		_, err = tx.Exec(ctx, startInsert, inboxdb.Unprepared, stream.Config.Name, key, s.Name, now.String())
		if err != nil {
			return err
		}
		var column []byte
		row := tx.QueryRow(ctx, startSelect, inboxdb.Unprepared, stream.Config.Name, key)
		if err := row.Scan(&column, inboxdb.IntoTime(&start.prunedBefore)); err != nil {
			return err
		}
		return json.Unmarshal(column, &start.Start)
	})
	return start, err
}

// applyTo returns the configuration with which a missing consumer is created: it begins at the recorded start, or just
// after the pruning horizon if that is later. Without a recorded start, c is unchanged.
func (s recordedStart) applyTo(c jetstream.ConsumerConfig) jetstream.ConsumerConfig {
	if s.At.IsZero() {
		return c
	}
	from := s.At
	// A message from before the horizon may have lost its record, and would take effect twice.
	if s.prunedBefore.Add(pruneMargin).After(from) {
		from = s.prunedBefore.Add(pruneMargin)
	}
	c.DeliverPolicy = jetstream.DeliverByStartTimePolicy
	c.OptStartTime = &from
	return c
}

// historyEnd returns the start if the stream was lost and created again since then, and otherwise zero. Such a stream
// can have events from before the start, which a repair has stored with new times; see beforestart.go.
func (s recordedStart) historyEnd(stream *jetstream.StreamInfo) time.Time {
	if stream.Created.After(s.At) {
		return s.At
	}
	return time.Time{}
}
