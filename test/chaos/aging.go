package main

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// In an aging round the services prune their ids, while events return to them in each way that the manual calls safe:
// from a recreated consumer, from a repair, and from inbox_held.
//
// Ages that were short from the start would let a busy machine lose messages, or prune ids before their repair. So the
// ages are long, except in two steps, and the first short age is computed after the repair, from the time that it has
// really taken.

const (
	prunePause  = 500 * time.Millisecond
	pruneMargin = 3 * time.Second // the ids' age always exceeds the stream's max age by just this

	longAge     = time.Hour
	shortestAge = time.Second

	// The old events are those whose ids fall due while the stream has their copies. They include one poisoned event,
	// which has earlier and later ones in its aggregate.
	oldEvents = 4 * aggregates
)

// agingPlan is what a seed fixes about an aging round.
type agingPlan struct {
	deletesStream bool     // otherwise the stream is purged
	sleepers      []string // the services that are stopped from before the repair until their ids are due
}

// drawAging lets at least one service sleep, and at least one stay awake.
func drawAging(random *rand.Rand, services []serviceKind) *agingPlan {
	plan := &agingPlan{deletesStream: oneOf(random, true, false)}
	sleepers := 1 + random.IntN(len(services)-1)
	for _, i := range random.Perm(len(services))[:sleepers] {
		plan.sleepers = append(plan.sleepers, services[i].Name)
	}
	return plan
}

func (p agingPlan) String() string {
	loss := "purged"
	if p.deletesStream {
		loss = "deleted"
	}
	return fmt.Sprintf("aging: the stream is %s, and its repair is slept through by %s", loss, strings.Join(p.sleepers, ", "))
}

// aging plays such a round. It belongs to one goroutine.
type aging struct {
	*market
	plan          agingPlan
	asleep, awake []*service
	story         *story

	oldIDs   span      // in which the old events were written and acked
	repaired time.Time // when the repair had ended
}

func newAging(m *market, plan agingPlan, out io.Writer) *aging {
	a := &aging{market: m, plan: plan, story: &story{w: out, start: time.Now()}}
	for _, s := range m.services {
		if slices.Contains(plan.sleepers, s.Name) {
			a.asleep = append(a.asleep, s)
		} else {
			a.awake = append(a.awake, s)
		}
	}
	return a
}

// causeFaults does the steps, and ends at the first one that has doubled an effect. It leaves the rest to the judge.
func (a *aging) causeFaults(ctx context.Context, opts options) error {
	steps := []struct {
		name string
		do   task
	}{
		{"the old events are handled, and a dead letter is neglected", a.handleOldEvents},
		{"the faults", func(ctx context.Context) error { return a.market.causeFaults(ctx, opts) }},
		{"the consumers are recreated", a.recreateConsumers},
		{"the stream is lost", a.loseStream},
		{"the stream is repaired", a.repairStream},
		{"the old ids fall due, and the sleepers wake", func(ctx context.Context) error { return a.outliveOldIDs(ctx, opts) }},
		{"recreated consumers get the repair's copies", a.replayCopies},
		{"all messages expire, and all ids fall due", a.outliveAllIDs},
		{"the dead letter is mended, and releases the held events", a.releaseHeld},
	}
	for _, step := range steps {
		a.story.say("%s", step.name)
		a.diary.Info("a step begins", "step", step.name)
		if err := step.do(ctx); err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
		if err := a.checkNoDoubles(ctx); err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
	}
	return nil
}

func (a *aging) handleOldEvents(ctx context.Context) error {
	if err := a.deployAges(ctx, longAge); err != nil {
		return err
	}
	// The operator could mend the event between its commit and a later update, so it gets the mark as a default.
	if _, err := a.db.Exec(ctx, `ALTER TABLE poisoned ALTER neglected SET DEFAULT true`); err != nil {
		return err
	}
	a.oldIDs.from = time.Now()
	if err := a.writeMore(ctx, oldEvents); err != nil {
		return err
	}
	if _, err := a.db.Exec(ctx, `ALTER TABLE poisoned ALTER neglected SET DEFAULT false`); err != nil {
		return err
	}
	if err := a.awaitAcks(ctx); err != nil {
		return err
	}
	a.oldIDs.to = time.Now()
	return nil
}

// recreateConsumers lets the services get the whole stream again, and leaves the ages long.
func (a *aging) recreateConsumers(ctx context.Context) error {
	if err := a.awaitAcks(ctx); err != nil {
		return err
	}
	if err := a.withNewConsumers(ctx, a.deleteConsumers); err != nil {
		return err
	}
	return a.awaitAcks(ctx)
}

// loseStream first lets the old ids age. The repair's copies will outlive those ids by that time, in which the sleepers
// must get through their backlog, and so it grows with the machine's load.
func (a *aging) loseStream(ctx context.Context) error {
	headStart := 25*time.Second + sandbox.Stretch(5*time.Second)
	if err := pause(ctx, time.Until(a.oldIDs.to.Add(headStart))); err != nil {
		return err
	}
	if a.plan.deletesStream {
		return a.withNewConsumers(ctx, a.remakeStream)
	}
	return a.withStream(ctx, func(stream jetstream.Stream) error { return stream.Purge(ctx) })
}

// repairStream puts a new event of each aggregate in front of the copies. A sleeper can then have got all copies, and
// still have handled none.
func (a *aging) repairStream(ctx context.Context) error {
	if err := a.stopReplicas(a.asleep...); err != nil {
		return err
	}
	if err := a.writeMore(ctx, aggregates); err != nil {
		return err
	}
	if err := persist(ctx, "the new events are stored", func() error { return a.checkStored(ctx, aggregates) }); err != nil {
		return err
	}
	if err := relayCommand(ctx, a.relayArgs("repair", "--yes")); err != nil {
		return fmt.Errorf("relay repair: %w", err)
	}
	a.repaired = time.Now()
	return a.checkAllStored(ctx)
}

// outliveOldIDs chooses ages at which the oldest id falls due just after the end of the repair. It ends when each
// service has pruned beyond the old ids.
func (a *aging) outliveOldIDs(ctx context.Context, opts options) error {
	maxAge := a.repaired.Sub(a.oldIDs.from)
	a.story.say("  the max age is %s", maxAge.Round(time.Second))
	if err := a.stopReplicas(a.awake...); err != nil {
		return err
	}
	if err := a.setAges(ctx, maxAge); err != nil {
		return err
	}
	if err := a.startReplicas(ctx, a.awake...); err != nil {
		return err
	}
	if err := pause(ctx, time.Until(a.oldIDs.to.Add(maxAge+pruneMargin))); err != nil {
		return err
	}
	if err := a.wakeSleepers(ctx); err != nil {
		return err
	}
	if err := a.troubleBriefly(ctx, opts); err != nil {
		return err
	}
	if err := a.awaitAcks(ctx); err != nil {
		return err
	}
	return a.awaitTrue(ctx, "each service has pruned beyond the old ids", allPrunedBeyond, len(a.services), a.oldIDs.to)
}

// wakeSleepers keeps their backlog from winning the race against their first prune. For a moment they get no messages,
// and then they get the copies, but their handlers are blocked by the new events in front.
func (a *aging) wakeSleepers(ctx context.Context) error {
	const moment = 2 * time.Second
	if err := a.pauseConsumers(ctx, a.asleep, time.Now().Add(moment)); err != nil {
		return err
	}
	if err := a.startReplicas(ctx, a.asleep...); err != nil {
		return err
	}
	return a.lockEffects(ctx, 2*moment)
}

// troubleBriefly causes faults in the services while they renew and prune their ids.
func (a *aging) troubleBriefly(ctx context.Context, opts options) error {
	const every = 500 * time.Millisecond
	end := time.Now().Add(2 * every)
	var tasks []task
	for i, s := range a.services {
		tasks = append(tasks, func(ctx context.Context) error {
			return a.trouble(ctx, s, draws(opts.seed, wakingDraws+i), every, end)
		})
	}
	return together(ctx, tasks)
}

func (a *aging) replayCopies(ctx context.Context) error {
	if err := a.withNewConsumers(ctx, a.deleteConsumers); err != nil {
		return err
	}
	if err := a.checkAllStored(ctx); err != nil {
		return fmt.Errorf("the copies have expired before their replay: %w", err)
	}
	return a.awaitAcks(ctx)
}

func (a *aging) outliveAllIDs(ctx context.Context) error {
	if err := a.awaitCheck(ctx, "the watcher has checked the copies", 0); err != nil {
		return err
	}
	if err := a.verify(ctx); err != nil { // the judge's own will find an empty stream
		return err
	}
	if err := a.deployAges(ctx, shortestAge); err != nil {
		return err
	}
	return a.awaitTrue(ctx, "only the ids of held events are left", onlyHeldIDs)
}

func (a *aging) releaseHeld(ctx context.Context) error {
	var duplicates int
	if err := a.db.QueryRow(ctx, heldDuplicates).Scan(&duplicates); err != nil {
		return err
	}
	a.story.say("  %d of the held events are duplicates", duplicates)
	if _, err := a.db.Exec(ctx, `UPDATE poisoned SET neglected = false`); err != nil {
		return err
	}
	if err := a.awaitEffects(ctx); err != nil {
		return err
	}
	return a.awaitTrue(ctx, "no event is held", `SELECT NOT EXISTS (SELECT FROM inbox_held)`)
}

// judge ends with a loss that the watcher must find, for which the stream must keep new messages. The services are
// judged before that, because under a raised max age verify would take the expired messages for lost ones.
func (a *aging) judge(ctx context.Context, out io.Writer) error {
	if err := a.judgeServices(ctx, out); err != nil {
		return err
	}
	if err := a.deployAges(ctx, longAge); err != nil {
		return err
	}
	if err := a.writeMore(ctx, aggregates); err != nil {
		return err
	}
	if err := a.awaitEffects(ctx); err != nil {
		return err
	}
	return a.judgeWatcher(ctx, out)
}
