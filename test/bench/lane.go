package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// setup is one way from the outbox to a stream. The zero value is the relay under test, with a private stream on loopback.
type setup struct {
	label    string
	rtt      time.Duration
	tls      bool     // to PostgreSQL
	single   bool     // the stream refuses batches
	shared   bool     // another writer publishes on other subjects
	stream   []string // flags of relay stream create
	program  string   // another relay
	creator  string   // another relay that creates the slot, and so chooses the defaults of its set-up
	against  bool     // it is measured only for the comparison with --against
	flags    []string // of relay run
	debezium bool
}

// release returns the set-up for the relay of --against, on a slot of its own making.
func (c config) release() setup {
	return setup{label: filepath.Base(c.against), program: c.against, creator: c.against, against: true}
}

// andRelease returns the set-ups, and with --against that relay's after them.
func (c config) andRelease(setups ...setup) []setup {
	if c.against == "" {
		return setups
	}
	return append(setups, c.release())
}

// eachWithRelease returns the set-ups, and with --against each is followed by the same set-up with that relay.
func (c config) eachWithRelease(setups ...setup) []setup {
	if c.against == "" {
		return setups
	}
	var all []setup
	for _, own := range setups {
		all = append(all, own, own.withRelease(c.against))
	}
	return all
}

// withRelease returns the set-up with another relay program, on a slot of its own making.
func (s setup) withRelease(program string) setup {
	s.label = filepath.Base(program) + ", " + s.label
	s.program = program
	s.creator = program
	s.against = true
	return s
}

// distances returns the set-ups for loopback and each round-trip time.
func (c config) distances() []setup {
	all := []setup{{label: "loopback"}}
	for _, rtt := range c.rtts {
		all = append(all, setup{label: rtt.String() + " round trip", rtt: rtt})
	}
	return all
}

// lane is a slot, a publication and a stream of one name. The lanes of a world deliver the same WAL.
type lane struct {
	*world
	setup
	name  string
	into  jetstream.Stream
	via   string // the relay's URL for NATS
	login string // the relay's URL for PostgreSQL; "": the superuser's
	relay *sandbox.Process
	log   *relayLog
	stops []func()
}

// newLane creates the slot, which delivers what commits from now on.
func (w *world) newLane(ctx context.Context, s setup) (*lane, error) {
	l := w.addLane(s)
	return l, l.createSlot(ctx)
}

// addLane returns a lane without a slot.
func (w *world) addLane(s setup) *lane {
	l := &lane{world: w, setup: s, name: newName(), via: w.natsURL}
	w.lanes = append(w.lanes, l)
	return l
}

func (l *lane) createSlot(ctx context.Context) error {
	create := []string{"slot", "create", "--database-url", l.database, "--slot", l.name, "--publication", l.name}
	if l.creator == "" {
		return l.do(ctx, create...)
	}
	if out, err := exec.CommandContext(ctx, l.creator, create...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s slot create: %w: %s", l.creator, err, out)
	}
	return nil
}

func (l *lane) subject() string { return l.name + ".order.created" }

func (l *lane) foreignSubject() string { return l.name + "_foreign" }

// open creates the stream, and starts the proxy and the foreign writer.
func (l *lane) open(ctx context.Context) error {
	// A new cluster has no leader yet.
	if err := retry(ctx, "the stream is created", func() error { return l.createStream(ctx) }); err != nil {
		return err
	}
	if l.shared {
		l.beside(ctx, l.publishForeign)
	}
	if l.rtt == 0 {
		return nil
	}
	u, err := url.Parse(l.nearestServer())
	if err != nil {
		return err
	}
	addr, stop, err := startDelay(ctx, u.Host, l.rtt)
	if err == nil {
		u.Host = addr
		l.via, l.stops = u.String(), append(l.stops, stop)
	}
	return err
}

// nearestServer returns the URL of the stream's leader in a temporary cluster, so that no lane has a hop more than another.
func (l *lane) nearestServer() string {
	if l.cluster != nil {
		for _, node := range l.cluster.Nodes() {
			if node.Name() == l.into.CachedInfo().Cluster.Leader {
				return node.URL()
			}
		}
	}
	return l.js.Conn().ConnectedUrl()
}

func (l *lane) createStream(ctx context.Context) error {
	create := []string{"stream", "create", "--stream", l.name, "--subject", l.name + ".{topic}"}
	err := l.do(ctx, slices.Concat(create, l.natsFlags(l.natsURL), l.stream)...)
	if err == nil {
		l.into, err = l.js.Stream(ctx, l.name)
	}
	if err != nil || !l.shared && !l.single {
		return err
	}
	cfg := l.into.CachedInfo().Config
	if l.shared {
		cfg.Subjects, cfg.AllowAtomicPublish = []string{l.name + ".>", l.foreignSubject()}, true
	}
	cfg.AllowBatchPublish = cfg.AllowBatchPublish && !l.single
	_, err = l.js.UpdateStream(ctx, cfg)
	return err
}

// beside runs work until stop is called or the lane is closed.
func (l *lane) beside(ctx context.Context, work func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var done sync.WaitGroup
	done.Go(func() { work(ctx) })
	stop = func() { cancel(); done.Wait() }
	l.stops = append(l.stops, stop)
	return stop
}

// publishForeign keeps its rate without waiting for acks. The tables show how many of its messages were stored.
func (l *lane) publishForeign(ctx context.Context) {
	body, every := make([]byte, l.cfg.payload), time.Second/time.Duration(l.cfg.foreign)
	for due := time.Now(); ctx.Err() == nil && pause(ctx, time.Until(due)) == nil; due = due.Add(every) {
		_ = l.js.Conn().Publish(l.foreignSubject(), body)
	}
}

// close can be called more than once.
func (l *lane) close(ctx context.Context) (err error) {
	if l.relay != nil {
		err = l.relay.Close()
	}
	for _, stop := range l.stops {
		stop()
	}
	if l.into != nil {
		err = errors.Join(err, l.js.DeleteStream(ctx, l.name))
	}
	l.relay, l.stops, l.into = nil, nil, nil
	return errors.Join(err, l.dropSlot(ctx))
}

func (l *lane) dropSlot(ctx context.Context) error {
	return retry(ctx, "the walsender frees the slot", func() error {
		_, err := l.admin.Exec(ctx, `SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = $1`, l.name)
		return err
	})
}

// until waits until the stream holds n events, for as long as their number grows. More than n is an error.
func (l *lane) until(ctx context.Context, n int) (jetstream.StreamState, error) {
	return l.untilWithin(ctx, n, sandbox.Stretch(patience))
}

// untilWithin is until with a limit for the time without a new event.
func (l *lane) untilWithin(ctx context.Context, n int, limit time.Duration) (jetstream.StreamState, error) {
	for seen, grew := 0, time.Now(); ; {
		info, err := l.into.Info(ctx, jetstream.WithSubjectFilter(l.subject()))
		if err != nil {
			return jetstream.StreamState{}, err
		}
		switch stored := int(info.State.Subjects[l.subject()]); {
		case stored == n:
			return info.State, nil
		case stored > seen && stored < n:
			seen, grew = stored, time.Now()
		case stored > n || !l.relay.Running() || time.Since(grew) > limit:
			return info.State, fmt.Errorf("%s: the stream has %d events instead of %d: %s", l.label, stored, n, l.relay.Tail())
		}
		if err := pause(ctx, 50*time.Millisecond); err != nil {
			return info.State, err
		}
	}
}
