package inbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/limits"
)

// The time between two prunes, each of which reads processed_events once.
const (
	pruneEvery      = 24 * time.Hour
	pruneAgainAfter = 10 * time.Minute // one that failed
)

// prunePeriod returns the pause after a prune that has not failed.
func prunePeriod(ctx context.Context) time.Duration {
	return cmp.Or(limits.Of(ctx).PrunePause, pruneEvery)
}

// checkPruneAge returns ErrTooYoung if the stream can still have the events that PruneOlderThan would prune; 0 prunes
// nothing. It is the check of [Prune], with messages in the terms of [Service].
func checkPruneAge(olderThan time.Duration, stream jetstream.StreamConfig, margin time.Duration) error {
	switch least := stream.MaxAge + margin; {
	case olderThan == 0:
	case stream.MaxAge == 0:
		return fmt.Errorf("stream %q keeps its messages without a max age: give it one, or leave PruneOlderThan at 0: %w", stream.Name, ErrTooYoung)
	case olderThan < least:
		return fmt.Errorf("stream %q keeps its messages for %s, so PruneOlderThan must be at least %s, not %s: %w",
			stream.Name, stream.MaxAge, least, olderThan, ErrTooYoung)
	}
	return nil
}

// runAndPrune calls Run, and Prune beside it. A failure of Prune is only logged, because it does no harm to the events.
func runAndPrune(ctx context.Context, cfg Config, served *served, prune PruneConfig, log *slog.Logger) error {
	if prune.OlderThan == 0 {
		return runService(ctx, cfg, served)
	}
	var pruning sync.WaitGroup
	defer pruning.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	p := pruner{PruneConfig: prune, consumers: cfg.consumers(), log: log}
	pruning.Go(func() { p.keepPruning(ctx) })
	return runService(ctx, cfg, served)
}

// pruner prunes for a replica of Serve.
type pruner struct {
	PruneConfig
	consumers []jetstream.Consumer // all partitions, whichever replica serves them
	log       *slog.Logger
}

// keepPruning prunes at once and then periodically, until ctx ends.
func (p pruner) keepPruning(ctx context.Context) {
	var pause time.Duration
	isDue := p.noneIsRecent
	for wait(ctx.Done(), pause) {
		deleted, err := p.pruneIfDue(ctx, isDue)
		if err != nil && !errors.Is(err, context.Canceled) {
			pause = cmp.Or(limits.Of(ctx).PrunePause, pruneAgainAfter)
			isDue = alwaysDue // the failed prune may have raised the horizon, and so would count as a recent one
			p.log.Warn("processed_events was not pruned, trying again", "reason", err, "pause", pause)
			continue
		}
		pause = prunePeriod(ctx)
		isDue = p.noneIsRecent
		if err == nil && deleted > 0 {
			p.log.Info("pruned processed_events", "events", deleted)
		}
	}
}

// dueCheck reports whether the prune that would begin at a time is needed.
type dueCheck func(ctx context.Context, at time.Time) (bool, error)

func alwaysDue(context.Context, time.Time) (bool, error) { return true, nil }

// pruneIfDue deletes the ids that are old enough now, once the service has acked the stream's present messages.
func (p pruner) pruneIfDue(ctx context.Context, isDue dueCheck) (deleted int64, err error) {
	began := time.Now()
	stream, err := p.Stream.Info(ctx)
	if err != nil {
		return 0, fmt.Errorf("ask for the stream: %w", err)
	}
	// Prune checks the age, too, but is not always due, and a replica should warn at its start.
	if err := checkPruneAge(p.OlderThan, stream.Config, ageMargin(ctx)); err != nil {
		return 0, err
	}
	if due, err := isDue(ctx, began); err != nil || !due {
		return 0, err
	}
	if err := p.awaitBacklog(ctx, stream.State.LastSeq); err != nil {
		return 0, err
	}
	if due, err := isDue(ctx, began); err != nil || !due { // other replicas have waited for the same acks
		return 0, err
	}
	cfg := p.PruneConfig
	cfg.OlderThan += time.Since(began) // an id that has fallen due since may have a copy that was stored since
	return Prune(ctx, cfg)
}

const prunedSince = `SELECT EXISTS (SELECT FROM inbox_horizons WHERE consumer = $1 AND pruned_before > $2)`

// noneIsRecent reports whether no replica has pruned since half a period before a time, so that a rollout does not read
// the table once for each replica. Tables of an earlier version have no horizon, and are always due.
func (p pruner) noneIsRecent(ctx context.Context, at time.Time) (bool, error) {
	var recent bool
	err := pgx.BeginFunc(ctx, p.DB, func(tx pgx.Tx) error {
		var hasHorizons, mayDeleteNotes bool
		if err := tx.QueryRow(ctx, pruneTables).Scan(&hasHorizons, &mayDeleteNotes); err != nil || !hasHorizons {
			return err
		}
		// A prune first raises the horizon to OlderThan before the moment at which it fell due.
		return tx.QueryRow(ctx, prunedSince, p.Name, at.Add(-p.OlderThan-prunePeriod(ctx)/2)).Scan(&recent)
	})
	return !recent, err
}
