package pump

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/publisher"
	"github.com/relay/relay/replication"
	"github.com/relay/relay/slot"
)

// Config configures one relay. A duration of zero means the default, unless its comment says otherwise.
type Config struct {
	Slot      slot.Config
	Publisher publisher.Config

	// Connect opens an ordinary connection. Nil: the pump connects with the settings that New's database function
	// returns.
	Connect func(context.Context) (*pgx.Conn, error)

	// Inspect returns the state of the slot, the publication and the table. Nil: slot.Inspect reads it from the
	// catalogue. The simulation gives the state of its model.
	Inspect func(ctx context.Context) (slot.State, error)

	// Record writes the slot's record. Nil: slot.State.Record. Calls can overlap.
	Record func(ctx context.Context, state slot.State, gap string) error

	// Keep notes the ids of events that are left out, since their rows must stay in the table: slot.Park. Nil: nobody
	// deletes rows, as in the simulation.
	Keep func(ctx context.Context, ids []string) error
	// KeepReused is called before Keep, with those of the ids that other events have: slot.ParkReused. May be nil.
	KeepReused func(ctx context.Context, ids []string) error

	// Inspected is called with each state that is read from the catalogue, on the same connection. An error counts as a
	// failed inspection, so no session begins. Calls can overlap. Later inspections may use the connection again, so
	// the function must leave no setting or lock in its session. May be nil.
	Inspected func(context.Context, *pgx.Conn, slot.State) error

	// Leading is called when the relay has taken the slot in order to publish, before it reads an event. Its context
	// ends after a sixth of the session timeout. May be nil.
	Leading func(context.Context)

	// Heal is called before the relay takes a free slot, and instead of exiting if the slot is missing, invalidated or
	// stale. It may replace the slot. busy means that another process is doing so. Any error but a *FinalError is
	// retried. May be nil.
	Heal func(context.Context, slot.State) (busy bool, err error)

	// Receipts delays each confirmation until its events are recorded. May be nil.
	Receipts Receipts
	// LastCommit returns the commit time of the last event that has a receipt, zero if that is not known. May be nil.
	LastCommit func(context.Context, *pgx.Conn, slot.Stream) (time.Time, error)

	// Observe gets a latency each time that events were stored: the time since the oldest of them was committed. It
	// must not block. May be nil.
	Observe func(time.Duration)

	// Random returns numbers from 0 up to 1 for the jitter of retries. Nil: math/rand/v2. The simulation gives a
	// generator with a seed, so that a run can be repeated.
	Random func() float64

	// SessionTimeout bounds the time in which PostgreSQL and relay hear nothing of each other, and so the time in which
	// the slot of a dead relay stays taken. A walsender that the catalog shows to hold the slot may be silent for
	// 10 min. Default replication.DefaultTimeout, at least replication.MinTimeout.
	SessionTimeout time.Duration
	// DrainTimeout bounds the time for storing the pending events when the relay stops. Default 10 s.
	DrainTimeout time.Duration
	// YieldAfter is the time without a broker, with events pending, after which a leader leaves the slot to others for
	// some seconds. Default 1 min; negative: never.
	YieldAfter time.Duration
	// VisitEvery is the time for which a relay that cannot publish leaves a free slot alone, before it takes the slot
	// for a moment to confirm WAL without events. Default 5 min; the simulation uses less.
	VisitEvery time.Duration
	// ConfirmDelay delays each confirmation. If a broker loses in a crash what it acked within that time, PostgreSQL
	// sends the events again. Zero: no delay.
	ConfirmDelay time.Duration

	// Streaming lets PostgreSQL send large transactions while they are in progress, so that one in another table delays
	// no event. The events are the same. At a transaction that it cannot deliver that way, the relay reconnects without
	// streaming.
	Streaming bool
	// StreamAgainAfter is the least time until it then returns to streaming. Default 1 h; tests use less.
	StreamAgainAfter time.Duration
}

// Validate joins all errors of the configuration. It needs no connection.
func (c Config) Validate() error {
	errs := []error{c.Slot.Validate(), c.Publisher.Validate()}
	bad := func(key string, value time.Duration, reason string) {
		errs = append(errs, fmt.Errorf("%s %s: %s", key, value, reason))
	}
	if c.SessionTimeout != 0 && c.SessionTimeout < replication.MinTimeout {
		bad("session-timeout", c.SessionTimeout, fmt.Sprintf("want at least %s", replication.MinTimeout))
	}
	if c.DrainTimeout < 0 {
		bad("drain-timeout", c.DrainTimeout, "want a positive duration")
	}
	if c.ConfirmDelay < 0 {
		bad("confirm-delay", c.ConfirmDelay, "want a duration, or 0 for none")
	}
	return errors.Join(errs...)
}

func (c Config) withDefaults() Config {
	for _, d := range []struct {
		value  *time.Duration
		ifZero time.Duration
	}{
		{&c.SessionTimeout, replication.DefaultTimeout},
		{&c.DrainTimeout, 10 * time.Second},
		{&c.YieldAfter, time.Minute},
		{&c.VisitEvery, visitEvery},
		{&c.StreamAgainAfter, time.Hour},
	} {
		if *d.value == 0 {
			*d.value = d.ifZero
		}
	}
	// A write to a frozen broker must not block the loop for so long that PostgreSQL gives the session up.
	if conn := &c.Publisher.Conn; conn.WriteTimeout == 0 {
		conn.WriteTimeout = min(2*time.Second, c.SessionTimeout/3)
	}
	if c.Random == nil {
		c.Random = rand.Float64
	}
	return c
}
