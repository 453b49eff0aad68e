package watcher

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/relay/relay/internal/limits"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/stream"
)

// pause is the time between two rounds.
const pause = 30 * time.Second

// Config says what to watch.
type Config struct {
	Inbox servers.Config // only its database is used
	NATS  stream.ConnConfig
	Log   *slog.Logger

	// Only relay's packages register their streams in inbox_consumers. Streams are watched beside those, and
	// DefaultStream only while there are none of either kind.
	Streams       []string
	DefaultStream string
}

// Watcher watches one inbox. Its Handler is safe for concurrent use beside one call of Run.
type Watcher struct {
	cfg      Config
	database database
	broker   broker
	streams  map[string]*streamWatch
	journal  journal

	last      atomic.Pointer[report]    // nil before the first round has ended
	heartbeat atomic.Pointer[time.Time] // when the present step of Run began
}

// New returns a watcher that has not connected yet.
func New(cfg Config) *Watcher {
	w := &Watcher{
		cfg:      cfg,
		database: database{config: servers.Setting(cfg.Inbox, sessionSettings)},
		broker:   broker{config: cfg.NATS},
		streams:  map[string]*streamWatch{},
		journal:  journal{log: cfg.Log},
	}
	w.beat()
	return w
}

// Run watches until ctx ends. It returns an error only for a mistake in the settings of a server that it has not
// reached yet. Later the same error can be part of a restore or of a password's rotation, so Run outlasts it.
func (w *Watcher) Run(ctx context.Context) error {
	defer w.close(ctx)
	for {
		if err := w.step(ctx); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(cmp.Or(limits.Of(ctx).WatchPause, pause)):
		}
	}
}

// step runs a round, and publishes its report.
func (w *Watcher) step(ctx context.Context) error {
	result, err := w.round(ctx)
	if err != nil {
		return err
	}
	if ctx.Err() == nil { // a round that a stop has interrupted would call itself blind
		w.journal.write(result, time.Now())
		w.last.Store(result)
	}
	return nil
}

func (w *Watcher) close(ctx context.Context) {
	w.database.close(ctx)
	w.broker.close()
}

func (w *Watcher) beat() { w.heartbeat.Store(new(time.Now())) }

// round checks everything once. A failure is part of the report, unless it must end Run.
func (w *Watcher) round(ctx context.Context) (*report, error) {
	w.beat()
	tables, databaseErr := w.database.readTables(ctx)
	if w.database.misconfigured(databaseErr) {
		return nil, databaseErr
	}
	brokerErr := w.broker.connect(ctx)
	if w.broker.misconfigured(brokerErr) {
		return nil, brokerErr
	}
	result := &report{backlogs: tables.backlogs, warning: tables.warning, blind: errors.Join(databaseErr, brokerErr)}
	if result.blind != nil {
		return result, nil
	}
	names := w.cfg.streamsToWatch(tables.streams)
	maps.DeleteFunc(w.streams, func(name string, _ *streamWatch) bool { return !slices.Contains(names, name) })
	for _, name := range names {
		w.beat()
		if w.streams[name] == nil {
			w.streams[name] = newStreamWatch(name, &w.database, &w.broker)
		}
		result.streams = append(result.streams, w.streams[name].round(ctx, len(names)))
	}
	return result, nil
}

func (c Config) streamsToWatch(registered []string) []string {
	names := slices.Clone(registered)
	for _, name := range c.Streams {
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return []string{c.DefaultStream}
	}
	return names
}
