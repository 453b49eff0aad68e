package main

import (
	"cmp"
	"context"
	"errors"
	"slices"
)

// inTurns drains backlogs in n worlds, which prepare makes different. The speed of a machine drifts, so the worlds take
// turns: each drains once, then each drains again. For each world, the median of its drains counts.
func inTurns(
	ctx context.Context, s *servers, cfg config, n int, prepare func(w *world, i int) error,
) (middle []drained, err error) {
	turns := cmp.Or(cfg.turns, 3)
	worlds, drains := make([]*world, n), make([][]drained, n)
	defer func() {
		for _, w := range worlds {
			if w != nil {
				err = errors.Join(err, w.close(context.WithoutCancel(ctx)))
			}
		}
	}()
	for i := range worlds {
		if worlds[i], err = newWorld(ctx, s, cfg); err != nil {
			return nil, err
		}
		if err := prepare(worlds[i], i); err != nil {
			return nil, err
		}
	}
	for range turns {
		for i, w := range worlds {
			d, err := w.drainFresh(ctx, 0)
			if err != nil {
				return nil, err
			}
			drains[i] = append(drains[i], d)
			if err := w.js.DeleteStream(ctx, w.name); err != nil {
				return nil, err
			}
			if err := w.makeStream(ctx, w.name); err != nil {
				return nil, err
			}
		}
	}
	for _, d := range drains {
		slices.SortFunc(d, func(a, b drained) int { return cmp.Compare(a.Rate, b.Rate) })
		middle = append(middle, d[turns/2])
	}
	return middle, nil
}

// measureTLS drains the same backlog without and with an encrypted connection to PostgreSQL.
func measureTLS(ctx context.Context, s *servers, cfg config, f *figures) error {
	f.TLSDrain = unknown()
	if s.pg == nil {
		return nil // for the user's own server, the URL decides about TLS
	}
	cfg.events, cfg.profile = min(cfg.events, 100_000), ""
	cfg.report("TLS to PostgreSQL")
	d, err := inTurns(ctx, s, cfg, 2, func(w *world, i int) error {
		if i == 1 {
			w.database = s.pg.URLWithTLS(w.name)
		}
		return nil
	})
	if err == nil {
		f.TLSDrain = d[1].Rate / d[0].Rate
	}
	return err
}
