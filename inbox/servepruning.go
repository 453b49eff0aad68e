package inbox

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
)

// The time between two prunes, each of which reads processed_events once.
const (
	pruneEvery      = 24 * time.Hour
	pruneAgainAfter = 10 * time.Minute // one that failed
)

// runAndPrune calls Run, and Prune beside it. An age that is too low is refused at the start. A later failure of Prune is only
// logged, because it does no harm to the events.
func runAndPrune(ctx context.Context, cfg Config, prune PruneConfig, log *slog.Logger) error {
	if prune.OlderThan == 0 {
		return Run(ctx, cfg)
	}
	if _, err := prune.before(ctx); err != nil {
		return fmt.Errorf("check PruneOlderThan: %w", err)
	}
	var pruning sync.WaitGroup
	defer pruning.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	pruning.Go(func() {
		for pause := time.Duration(0); wait(ctx.Done(), pause); {
			attempt := pruneIfDue
			if pause == pruneAgainAfter { // the one that failed may have raised the horizon
				attempt = Prune
			}
			pause = pruneEvery
			switch deleted, err := attempt(ctx, prune); {
			case errors.Is(err, context.Canceled):
			case err != nil:
				pause = pruneAgainAfter
				log.Warn("processed_events was not pruned, trying again", "reason", err, "pause", pause)
			case deleted > 0:
				log.Info("pruned processed_events", "events", deleted)
			}
		}
	})
	return Run(ctx, cfg)
}

// A prune raises the horizon at its beginning, so the horizon tells when the last one began.
const prunedSince = `SELECT EXISTS (SELECT FROM inbox_horizons WHERE consumer = $1 AND pruned_before > $2)`

// pruneIfDue prunes unless a replica has begun to within half a period, so that a rollout does not read the table once for each
// replica. Tables of an earlier version have no horizon, and are always due.
func pruneIfDue(ctx context.Context, cfg PruneConfig) (deleted int64, err error) {
	var recent bool
	err = pgx.BeginFunc(ctx, cfg.DB, func(tx pgx.Tx) error {
		var horizons, notes bool
		if err := tx.QueryRow(ctx, pruneTables).Scan(&horizons, &notes); err != nil || !horizons {
			return err
		}
		return tx.QueryRow(ctx, prunedSince, cfg.Name, time.Now().Add(-cfg.OlderThan-pruneEvery/2)).Scan(&recent)
	})
	if err != nil || recent {
		return 0, err
	}
	return Prune(ctx, cfg)
}
