package inbox

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"
)

// The time between two prunes, each of which reads processed_events once.
const (
	pruneEvery      = 24 * time.Hour
	pruneAgainAfter = 10 * time.Minute // one that failed
)

// checkPruneAge returns ErrTooYoung if the stream can still have the events that PruneOlderThan would prune; 0 prunes
// nothing. It is the check of [Prune], with messages in the terms of [Service].
func checkPruneAge(olderThan time.Duration, stream jetstream.StreamConfig) error {
	switch least := stream.MaxAge + pruneMargin; {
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
	pruning.Go(func() { keepPruning(ctx, prune, log) })
	return runService(ctx, cfg, served)
}

// keepPruning prunes at once and then periodically, until ctx ends.
func keepPruning(ctx context.Context, cfg PruneConfig, log *slog.Logger) {
	var pause time.Duration
	prune := pruneIfDue
	for wait(ctx.Done(), pause) {
		deleted, err := pruneIfSafe(ctx, cfg, prune)
		if err != nil && !errors.Is(err, context.Canceled) {
			pause = pruneAgainAfter
			prune = Prune // the failed prune may have raised the horizon, so that pruneIfDue would skip the next one
			log.Warn("processed_events was not pruned, trying again", "reason", err, "pause", pause)
			continue
		}
		pause = pruneEvery
		prune = pruneIfDue
		if err == nil && deleted > 0 {
			log.Info("pruned processed_events", "events", deleted)
		}
	}
}

// pruneIfSafe calls prune unless OlderThan is too low for the stream's present max age. Prune checks that, too, but is
// not always due, and a replica should warn at its start.
func pruneIfSafe(
	ctx context.Context, cfg PruneConfig, prune func(context.Context, PruneConfig) (int64, error),
) (deleted int64, err error) {
	stream, err := cfg.Stream.Info(ctx)
	if err != nil {
		return 0, fmt.Errorf("ask for the stream: %w", err)
	}
	if err := checkPruneAge(cfg.OlderThan, stream.Config); err != nil {
		return 0, err
	}
	return prune(ctx, cfg)
}

// A prune raises the horizon at its beginning, so the horizon tells when the last one began.
const prunedSince = `SELECT EXISTS (SELECT FROM inbox_horizons WHERE consumer = $1 AND pruned_before > $2)`

// pruneIfDue prunes unless a replica has begun to within half a period, so that a rollout does not read the table once
// for each replica. Tables of an earlier version have no horizon, and are always due.
func pruneIfDue(ctx context.Context, cfg PruneConfig) (deleted int64, err error) {
	var recent bool
	err = pgx.BeginFunc(ctx, cfg.DB, func(tx pgx.Tx) error {
		var hasHorizons, mayDeleteNotes bool
		if err := tx.QueryRow(ctx, pruneTables).Scan(&hasHorizons, &mayDeleteNotes); err != nil || !hasHorizons {
			return err
		}
		// A prune begins by raising the horizon to OlderThan before that moment, so the horizon tells when it began.
		return tx.QueryRow(ctx, prunedSince, cfg.Name, time.Now().Add(-cfg.OlderThan-pruneEvery/2)).Scan(&recent)
	})
	if err != nil || recent {
		return 0, err
	}
	return Prune(ctx, cfg)
}
