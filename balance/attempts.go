package balance

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/stream"
)

// persist calls attempt again whenever its comparison has given way to a migration (I15), as soon as that migration has
// ended. ready may be nil, or else precedes each further attempt. conn outlasts the attempts, and so does a repair's
// lock.
func (cfg Config) persist(
	ctx context.Context, conn *pgx.Conn, ready func(context.Context) error, attempt func() error,
) error {
	var restarts rowset.Restarts
	for {
		err := attempt()
		gaveWay, is := errors.AsType[*rowset.GaveWayError](err)
		if !is {
			return err
		}
		if cfg.GaveWay != nil {
			cfg.GaveWay(gaveWay.Error())
		}
		if err := gaveWay.Await(ctx, conn); err != nil {
			return err
		}
		restarts.Spend(gaveWay.Worked)
		if reason := restarts.Add(ctx, gaveWay); reason != "" && cfg.Starved != nil {
			cfg.Starved(reason)
		}
		if ready == nil {
			continue
		}
		if err := ready(ctx); err != nil {
			return err
		}
	}
}

// awaitStream returns when NATS answers. Sending waits for NATS, but a comparison fails without it. So a repair that
// has been interrupted must wait here, or the migration would turn an outage of NATS into a failure.
func (r *Repair) awaitStream(ctx context.Context) error {
	const longestPause = 5 * time.Second
	for pause := time.Second; ; pause = min(2*pause, longestPause) {
		brief, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
		_, err := r.InspectStream(brief)
		cancel()
		// A missing stream or permission is an answer, too. The next comparison reports it.
		answered := err == nil || errors.Is(err, stream.ErrStreamMissing) || errors.Is(err, stream.ErrNoPermission)
		if answered || ctx.Err() != nil {
			return ctx.Err()
		}
		r.Paused(err.Error())
		if err := servers.Pause(ctx, pause); err != nil {
			return err
		}
	}
}

// sending is what the attempts of one repair have sent so far.
type sending struct {
	sent     uint64
	missing  uint64 // the events that were sent, and those that the last attempt has left
	repeated uint64 // see Report
	// An attempt has sent events that lack their commit times, or their sequences: see Plan.Exact and Plan.Sequenced.
	inexact, unsequenced bool
	orderLost            bool // see Report
}

// add counts an attempt that has sent a part of a plan.
func (s *sending) add(plan Plan, sent, repeated uint64) {
	s.missing = s.sent + uint64(plan.Send) //nolint:gosec // a count
	s.sent += sent
	s.repeated += repeated
	s.inexact = s.inexact || !plan.Exact
	s.unsequenced = s.unsequenced || !plan.Sequenced
}

// stopped returns the error of a repair that ends before it has sent and compared everything.
func (s *sending) stopped(cause error) error {
	return &StoppedError{Sent: s.sent, Of: s.missing, Err: cause}
}
