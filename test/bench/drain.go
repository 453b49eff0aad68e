package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/nats-io/nats.go/jetstream"
)

// drained is the cost of draining a backlog.
type drained struct {
	rate                     figure // events a second, from the first stored event to the last
	relative                 figure // rate divided by that of the first set-up in the same turn
	foreign                  figure // stored messages a second of the other writer
	relay, broker, walsender figure // microseconds of CPU per event, including the start
	load                     figure // mean number of their threads that ran or waited for a processor
	allocs                   figure // per event
	rss                      figure // peak, in MiB
}

// drain runs a relay until the backlog is stored.
func (l *lane) drain(ctx context.Context) (d drained, err error) {
	if err := l.open(ctx); err != nil {
		return d, err
	}
	before := l.brokerSpent()
	if err := l.startRelay(ctx); err != nil {
		return d, err
	}
	state, err := l.until(ctx, l.cfg.events)
	if err != nil {
		return d, err
	}
	relay, broker := spentBy(l.relay.PID()), l.brokerSpent()
	broker = spent{broker.cpu - before.cpu, broker.queued - before.queued}
	usage, errUsage := l.relay.Usage()
	walsender, err := l.walsenderSpent(ctx, l.name)
	first, errFirst := l.into.GetMsg(ctx, 1, jetstream.WithGetMsgSubject(l.subject()))
	last, errLast := l.into.GetLastMsgForSubject(ctx, l.subject())
	if err := errors.Join(err, errUsage, errFirst, errLast); err != nil {
		return d, err
	}
	n, seconds := figure(l.cfg.events), figure(last.Time.Sub(first.Time).Seconds())
	d = drained{
		rate: n / seconds, foreign: (figure(state.Msgs) - n) / figure(state.LastTime.Sub(state.FirstTime).Seconds()),
		relay: 1e6 * relay.cpu / n, broker: 1e6 * broker.cpu / n, walsender: 1e6 * walsender.cpu / n, rss: mebibytes(usage.PeakRSSBytes),
	}
	for _, s := range []spent{relay, broker, walsender} {
		d.load += (s.cpu + s.queued) / seconds
	}
	if l.debezium {
		d.relay = 1e6 * figure(usage.CPU.Seconds()) / n // includes the JVM's threads that have ended
		return d, nil
	}
	err = retry(ctx, "the relay serves its metrics", func() (err error) { d.allocs, err = l.allocations(ctx); return err })
	d.allocs /= n
	return d, errors.Join(err, l.stopRelay(ctx))
}

// surroundings is what a database has besides the backlog.
type surroundings struct {
	oldRows    int // in the outbox, from before the slots
	neighbours int // rows of another table, for each event
}

// prepare commits one backlog, after it has created a lane for each turn of each set-up. It returns them by turn.
func (w *world) prepare(ctx context.Context, around surroundings, setups ...setup) ([][]*lane, error) {
	if err := w.fill(ctx, around.oldRows); err != nil {
		return nil, err
	}
	for _, setup := range slices.Repeat(setups, w.cfg.turns) {
		if _, err := w.newLane(ctx, setup); err != nil {
			return nil, err
		}
	}
	return slices.Collect(slices.Chunk(w.lanes, len(setups))), w.backlog(ctx, around.neighbours)
}

// drainOnce closes the lane after its drain, because its stream would slow down the broker for the next.
func (l *lane) drainOnce(ctx context.Context) (drained, error) {
	d, err := l.drain(ctx)
	return d, errors.Join(err, l.close(ctx))
}

// compare drains one backlog with each set-up in turns, and returns the median turn of each.
func compare(ctx context.Context, s *servers, cfg config, setups ...setup) (medians []drained, err error) {
	w, err := newWorld(ctx, s, cfg)
	if err != nil {
		return nil, err
	}
	defer closing(ctx, &err, w.close)
	lanes, err := w.prepare(ctx, surroundings{}, setups...)
	if err != nil {
		return nil, err
	}
	turns, err := inTurns(cfg.turns, labels(setups), func(turn, i int) (drained, error) { return lanes[turn][i].drainOnce(ctx) })
	return medianTurns(turns), err
}

// medianTurns returns the turn with the median rate of each set-up, with its rate relative to the first set-up.
func medianTurns(turns [][]drained) (medians []drained) {
	for _, all := range turns {
		d := slices.SortedFunc(slices.Values(all), func(a, b drained) int { return cmp.Compare(a.rate, b.rate) })[len(all)/2]
		d.relative = medianRatio(all, turns[0], func(d drained) figure { return d.rate })
		medians = append(medians, d)
	}
	return medians
}

func (c config) backlogText() string {
	return fmt.Sprintf("%d events of %d bytes, %d in a transaction; %s.", c.events, c.payload, c.perTx, c.turnsText())
}

// besideRelease follows each set-up with two on a slot that an earlier release has created: this relay, and that release.
func besideRelease(setups []setup, program string) (all []setup) {
	name := filepath.Base(program)
	for _, s := range setups {
		upgraded := s
		upgraded.label, upgraded.creator = s.label+", slot of "+name, program
		upgraded.against = true
		all = append(all, s, upgraded, s.withRelease(program))
	}
	return all
}

func measureBacklog(ctx context.Context, s *servers, cfg config) (*table, error) {
	setups := cfg.distances()
	if cfg.against != "" {
		setups = besideRelease(setups, cfg.against)
	}
	if s.pg != nil { // else the user's URL decides
		setups = append(setups, setup{label: "TLS to PostgreSQL", tls: true})
	}
	t := &table{Caption: cfg.backlogText(), columns: []column{
		{"events/s", 0}, {"of the first", 2}, {"relay µs", 1}, {"NATS µs", 1}, {"walsender µs", 1}, {"load", 1}, {"allocations", 1}, {"peak MiB", 0},
	}}
	all, err := compare(ctx, s, cfg, setups...)
	for i, d := range all {
		t.addFor(setups[i], setups[i].label, d.rate, d.relative, d.relay, d.broker, d.walsender, d.load, d.allocs, d.rss)
	}
	return t, err
}
