package workflow

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/health/monitor"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/setup"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/stream"
)

// remindEvery is how often the leader repeats a warning about the stream's settings.
const remindEvery = 10 * time.Minute

// settingsWatch logs changes of the stream's settings, a republish that drops events, and consumers that are cut off.
// It shares the monitor's requests to NATS, and queries PostgreSQL only after a change or for a reminder.
type settingsWatch struct {
	Pipeline
	status func() pump.Status

	searches stream.Searches // outlasts a connection; the monitor has only one viewer at a time

	mu sync.Mutex
	// observe sets these three each time that it compares the stream's settings with the accepted ones.
	seen       setup.StreamSettings
	republish  bool                 // the stream republishes its messages
	comparedAt time.Time            // when that was; the warnings are repeated remindEvery later
	misfits    map[string]time.Time // when each consumer that does not fit the subject was logged

	changed atomic.Bool               // seen differs from the accepted settings
	settled atomic.Pointer[time.Time] // when the two were last found equal
}

// watchedViewer passes what the monitor sees to a settingsWatch.
type watchedViewer struct {
	*stream.Viewer
	watch *settingsWatch
}

func (w *settingsWatch) open(ctx context.Context) (monitor.Viewer, error) {
	viewer, err := w.ViewStream(ctx)
	if err != nil {
		return nil, err
	}
	viewer.Expect(w.Slot.Slot, w.Subject.String())
	viewer.Remember(&w.searches)
	return watchedViewer{viewer, w}, nil
}

func (v watchedViewer) Look(ctx context.Context, newest int) (stream.View, error) {
	view, err := v.Viewer.Look(ctx, newest)
	if s := v.watch.status(); err == nil && s.Leading() {
		v.watch.observe(ctx, view.State)
		v.watch.observeConsumers(view.Consumers)
	}
	return view, err
}

// observe warns of the stream's settings if they differ from the accepted ones, which are stored with the slot, or if a
// republish drops events. It does so when they change, and then once in remindEvery.
func (w *settingsWatch) observe(ctx context.Context, s stream.State) {
	w.mu.Lock()
	defer w.mu.Unlock()
	present := setup.SettingsOf(s)
	unchanged := present == w.seen && s.Republish == w.republish
	if unchanged && time.Since(w.comparedAt) < remindEvery {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second) // the status page may be waiting
	defer cancel()
	accepted, err := w.readOrAccept(ctx, present)
	if err != nil {
		w.Log.Debug("the accepted settings of the stream could not be read, trying again", "err", err)
		return
	}
	w.seen = present
	w.republish = s.Republish
	w.comparedAt = time.Now()
	w.compare(accepted) // sets w.changed and w.settled
	for _, f := range append(present.Findings(accepted), s.JudgeRepublish(w.Fence, w.Subject.String())...) {
		w.Log.Warn("check the stream's settings", "code", f.Code, "reason", f.Text, "fix", f.Fix)
	}
}

// compare notes whether the settings that were seen last are the accepted ones. The caller holds mu.
func (w *settingsWatch) compare(accepted setup.StreamSettings) {
	changed := w.seen.Since(accepted) != nil
	w.changed.Store(changed)
	if !changed {
		w.settled.Store(new(time.Now()))
	}
}

// inspected notices that an operator has run relay stream accept, which changes nothing in NATS. It reads the accepted
// settings on the connection of the relay's inspection, and only while they differ from the stream's.
func (w *settingsWatch) inspected(ctx context.Context, conn *pgx.Conn) {
	if !w.changed.Load() || !w.mu.TryLock() { // while observe holds the lock, it reads them itself
		return
	}
	defer w.mu.Unlock()
	if accepted, err := setup.Accepted(ctx, conn, w.Slot.Slot); err == nil { // the next inspection tries again
		w.compare(accepted)
	}
}

// settledAt is for monitor.Monitor.StreamSettled.
func (w *settingsWatch) settledAt() time.Time { return human.ValueOr(w.settled.Load(), time.Time{}) }

// observeConsumers warns of each consumer that does not fit the subject, once in remindEvery. Such a consumer misses
// events but has no backlog, so nothing else shows it.
func (w *settingsWatch) observeConsumers(all []stream.Consumer) {
	w.mu.Lock()
	defer w.mu.Unlock()
	// When each finding was last logged; zero if never. A new map forgets the consumers that fit again, or are gone.
	logged := map[string]time.Time{}
	for _, f := range stream.JudgePartitions(all, w.Subject.String(), finding.Warn) {
		logged[f.Text] = w.misfits[f.Text]
		if time.Since(logged[f.Text]) >= remindEvery {
			logged[f.Text] = time.Now()
			w.Log.Warn("a consumer does not fit the subject", "code", f.Code, "reason", f.Text, "fix", f.Fix)
		}
	}
	w.misfits = logged
}

// readOrAccept returns the accepted settings of the stream, which are stored with the slot; zero if none can be read.
// If none are stored for a stream of this name, it stores present as the accepted ones, provided that the role may, but
// still returns what it has read.
func (p Pipeline) readOrAccept(ctx context.Context, present setup.StreamSettings) (accepted setup.StreamSettings, err error) {
	err = p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		access, err := state.CheckAccess(ctx, conn) // a refused query would be a line in the server's log
		if err != nil || !access.Read {
			return err
		}
		if accepted, err = setup.Accepted(ctx, conn, p.Slot.Slot); err != nil {
			return err
		}
		if ofThisStream := accepted.Name == present.Name; ofThisStream || !access.Write {
			return nil
		}
		_, err = setup.Accept(ctx, conn, p.Slot.Slot, present)
		return err
	})
	if errors.Is(err, state.ErrUnavailable) {
		return accepted, nil
	}
	return accepted, err
}

// AcceptStream makes the stream's present settings the accepted ones, and returns what has changed.
func (p Pipeline) AcceptStream(ctx context.Context) (changes setup.Changes, err error) {
	ctx, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
	defer cancel()
	var s stream.State
	err = p.WithNATS(ctx, func(ctx context.Context, nc *nats.Conn) (err error) {
		s, err = stream.Inspect(ctx, nc, p.NATS.JSDomain, p.Stream)
		return err
	})
	if err != nil {
		return nil, err
	}
	err = p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		former, err := setup.Accept(ctx, conn, p.Slot.Slot, setup.SettingsOf(s))
		changes = setup.SettingsOf(s).Since(former)
		return err
	})
	if errors.Is(err, state.ErrUnavailable) {
		return nil, unavailableError(err)
	}
	return changes, err
}
