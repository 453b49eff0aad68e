package inbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/limits"
)

// ErrTooYoung refuses a [Prune] that could let an event take effect twice.
var ErrTooYoung = errors.New("refused: an event could take effect twice")

// ErrOtherStream refuses a [Prune] whose stream is not the consumer's.
var ErrOtherStream = errors.New("refused: want the consumer's own stream")

// PruneConfig tells a [Prune] what it may delete.
type PruneConfig struct {
	DB        DB
	Name      string // of the consumer in the inbox's tables
	Stream    jetstream.Stream
	Consumer  jetstream.Consumer
	OlderThan time.Duration // since the event was processed

	// NoReplay promises that nobody will recreate the consumer or move it back, and that no other consumer has this
	// Name. Without it every message in the stream can be delivered again, and a stream without a max age keeps all of
	// them. With it, Prune reads a message, for which the NATS user needs $JS.API.DIRECT.GET.<stream>.
	//
	// The watcher then warns with InboxIDsForgotten. Silence that for this Name, as long as the promise holds.
	NoReplay bool
}

const (
	pruneBlocks = 128         // of the table, for one statement
	pruneMargin = time.Minute // between the clocks of two servers

	pruneSize = `SELECT coalesce(pg_relation_size(to_regclass($1)), 0) / current_setting('block_size')::int`
	// An application's own table can have a date, or a time in an unknown zone. Its rows stay for another day.
	pruneDelete = ` p WHERE ctid >= format('(%s,0)', $1::bigint)::tid AND ctid < format('(%s,0)', $2::bigint)::tid AND consumer = $3
		AND processed_at < $4::timestamptz - CASE pg_typeof(processed_at) WHEN 'timestamptz'::regtype THEN interval '0' ELSE '1 day' END`
	pruneTables = `SELECT to_regclass('inbox_horizons') IS NOT NULL,
		(SELECT bool_and(has_table_privilege(to_regclass('inbox_dead'), p)) IS TRUE FROM unnest('{SELECT,UPDATE,DELETE}'::text[]) p)`
	// A duplicate in inbox_held outlives its message, and only its id keeps it from a second effect. An event whose id
	// has collided also needs its record under inboxrow.Qualified or inboxrow.Reissued.
	pruneUnlessHeld = ` AND NOT EXISTS (SELECT FROM inbox_held h WHERE h.consumer = $3 AND h.event_id = p.event_id)
		AND NOT EXISTS (SELECT FROM inbox_held h WHERE h.consumer = $3 AND h.event_id = split_part(p.event_id, ' from ', 1))`
	pruneSeesHeld = `SELECT has_table_privilege(to_regclass('inbox_held'), 'SELECT') IS TRUE`

	horizonRaise = `INSERT INTO inbox_horizons AS h (consumer, pruned_before) VALUES ($1, $2)
		ON CONFLICT (consumer) DO UPDATE SET pruned_before = greatest(h.pruned_before, excluded.pruned_before)`
)

// Prune deletes the rows of events that a consumer processed longer than OlderThan ago, and returns the number of
// events. It uses small transactions, so consumers may run meanwhile. It also forgets the last number of an aggregate
// without newer events; the aggregate's next event may have any number. It keeps the id of an event that waits in
// inbox_held, if its role may read that table.
//
// A row may go when its event cannot be delivered to the consumer again. A consumer that is created anew gets every
// message that the stream still has. Other consumers get each message that JetStream has no ack for, however old it is.
// So these must hold, with a minute for the difference between two clocks:
//
//	OlderThan >= the stream's max age + 1 minute
//	OlderThan >= the consumer's ack wait + 1 minute    with NoReplay
//	processed < the oldest message without an ack was stored - 1 minute    with NoReplay
//
// If one of the first two does not hold, Prune returns ErrTooYoung. Rows for which the last one does not hold stay. A
// publisher that stores an event twice gives it a second message, whose age counts: add to OlderThan how long after the
// first one it can come. A repair's copy restarts the age of its id once [Run] has handled it. Unlike [Serve], Prune
// does not wait for that.
func Prune(ctx context.Context, cfg PruneConfig) (deleted int64, err error) {
	before, err := cfg.cutOff(ctx)
	if err != nil {
		return 0, fmt.Errorf("prune the inbox of consumer %q: %w", cfg.Name, err)
	}
	if err := cfg.prepare(ctx, before); err != nil {
		return 0, fmt.Errorf("prune the inbox of consumer %q: %w", cfg.Name, err)
	}
	unlessHeld, err := cfg.heldCondition(ctx)
	if err != nil {
		return 0, fmt.Errorf("prune the inbox of consumer %q: %w", cfg.Name, err)
	}
	deleted, err = cfg.delete(ctx, "processed_events", unlessHeld, before)
	if err != nil {
		return deleted, err
	}
	_, err = cfg.delete(ctx, "inbox_sequences", "", before)
	return deleted, err
}

// prepare does what must precede the deletion of rows. It records the cut-off in inbox_horizons, by which relay verify
// tells a pruned row from a lost one. It also deletes the crash notes of processed events from inbox_dead (see
// crash_suspects.go): without their rows of processed_events, those events would seem to have had no effect. It skips a
// step if its table is missing, or if this role may not change inbox_dead.
func (cfg PruneConfig) prepare(ctx context.Context, before time.Time) error {
	return pgx.BeginFunc(ctx, cfg.DB, func(tx pgx.Tx) error {
		var hasHorizons, mayDeleteNotes bool
		if err := tx.QueryRow(ctx, pruneTables).Scan(&hasHorizons, &mayDeleteNotes); err != nil {
			return err
		}
		if hasHorizons {
			if _, err := tx.Exec(ctx, horizonRaise, cfg.Name, before); err != nil {
				return err
			}
		}
		if !mayDeleteNotes {
			return nil
		}
		_, err := tx.Exec(ctx, staleNotesDelete, cfg.Name)
		return err
	})
}

// heldCondition returns pruneUnlessHeld, or "" if inbox_held is missing or this role may not read it.
func (cfg PruneConfig) heldCondition(ctx context.Context) (string, error) {
	var seesHeld bool
	err := pgx.BeginFunc(ctx, cfg.DB, func(tx pgx.Tx) error { return tx.QueryRow(ctx, pruneSeesHeld).Scan(&seesHeld) })
	if err != nil || !seesHeld {
		return "", err
	}
	return pruneUnlessHeld, nil
}

// delete removes the consumer's rows that were processed before a time. condition is further SQL about the row p, or
// empty. It reads the table once, pruneBlocks in each transaction. A table that does not exist has no blocks.
func (cfg PruneConfig) delete(
	ctx context.Context, table, condition string, before time.Time,
) (deleted int64, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("prune %s of consumer %q, after %d rows: %w", table, cfg.Name, deleted, err)
		}
	}()
	var blocks int64
	err = pgx.BeginFunc(ctx, cfg.DB, func(tx pgx.Tx) error { return tx.QueryRow(ctx, pruneSize, table).Scan(&blocks) })
	if err != nil {
		return 0, err
	}
	for at := int64(0); at < blocks; at += pruneBlocks {
		var tag pgconn.CommandTag
		err := pgx.BeginFunc(ctx, cfg.DB, func(tx pgx.Tx) (err error) {
			tag, err = tx.Exec(ctx, `DELETE FROM `+table+pruneDelete+condition, at, at+pruneBlocks, cfg.Name, before)
			return err
		})
		if err != nil {
			return deleted, err
		}
		deleted += tag.RowsAffected()
	}
	return deleted, nil
}

// cutOff returns the time before which a row must have been processed to be deleted. That is OlderThan ago, or with
// NoReplay earlier, if an older message still has no ack. It returns ErrTooYoung if an event of that age could be
// delivered again.
func (cfg PruneConfig) cutOff(ctx context.Context) (time.Time, error) {
	stream, err := cfg.Stream.Info(ctx)
	if err != nil {
		return time.Time{}, fmt.Errorf("ask for the stream: %w", err)
	}
	consumer, err := cfg.Consumer.Info(ctx)
	if err != nil {
		return time.Time{}, fmt.Errorf("ask for the consumer: %w", err)
	}
	if consumer.Stream != stream.Config.Name {
		return time.Time{}, fmt.Errorf("the consumer is of stream %q, not of %q: %w", consumer.Stream, stream.Config.Name, ErrOtherStream)
	}
	if err := cfg.checkOlderThan(stream.Config, consumer.Config, ageMargin(ctx)); err != nil {
		return time.Time{}, err
	}
	byAge := time.Now().Add(-cfg.OlderThan)
	if !cfg.NoReplay { // every message in the stream is younger than that
		return byAge, nil
	}
	byAcks, err := cfg.oldestUnacked(ctx, consumer)
	if err != nil {
		return time.Time{}, err
	}
	if byAcks.Before(byAge) {
		return byAcks, nil
	}
	return byAge, nil
}

// ageMargin returns by how much OlderThan must exceed the time for which an event can be delivered again.
func ageMargin(ctx context.Context) time.Duration {
	return cmp.Or(limits.Of(ctx).PruneMargin, pruneMargin)
}

// checkOlderThan returns ErrTooYoung if an event that was processed OlderThan ago could be delivered again.
func (cfg PruneConfig) checkOlderThan(
	stream jetstream.StreamConfig, consumer jetstream.ConsumerConfig, margin time.Duration,
) error {
	outlast := func(cause string, period time.Duration) error {
		if least := period + margin; cfg.OlderThan < least {
			return fmt.Errorf("%s %s, so OlderThan must be at least %s, not %s: %w", cause, period, least, cfg.OlderThan, ErrTooYoung)
		}
		return nil
	}
	if cfg.NoReplay {
		return outlast("the consumer gets an event again after", consumer.AckWait)
	}
	if stream.MaxAge == 0 {
		return fmt.Errorf("stream %q keeps its messages without a max age, and a consumer that is created anew gets them all: "+
			"give the stream a max age, or set NoReplay: %w", stream.Name, ErrTooYoung)
	}
	return outlast("the stream keeps its messages for", stream.MaxAge)
}

// oldestUnacked returns when the oldest message without an ack was stored, less the margin; the present time if there
// is none.
func (cfg PruneConfig) oldestUnacked(ctx context.Context, info *jetstream.ConsumerInfo) (time.Time, error) {
	if info.NumAckPending == 0 && info.NumPending == 0 {
		return time.Now(), nil
	}
	oldest, err := cfg.Stream.GetMsg(ctx, info.AckFloor.Stream+1, jetstream.WithGetMsgSubject(">"))
	if errors.Is(err, jetstream.ErrMsgNotFound) { // it has left the stream
		return time.Now(), nil
	}
	if err != nil {
		return time.Time{}, fmt.Errorf("look at the oldest message without an ack: %w", err)
	}
	return oldest.Time.Add(-pruneMargin), nil
}
