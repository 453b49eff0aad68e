package main

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/relay/relay/internal/sandbox"
)

// leftBehind describes the situation after a relay was killed.
type leftBehind struct {
	at      time.Time     // of the kill
	stored  int           // messages in the stream
	written *atomic.Bool  // the writers have committed all events
	passed  *atomic.Int64 // events that PostgreSQL has sent to the next relay
}

// replace kills the relay and has the next one continue.
func (d *demo) replace(ctx context.Context, r *relay, before int) error {
	l, err := d.interrupt(ctx, r, before)
	if err != nil {
		return err
	}
	return d.takeOver(ctx, l)
}

// interrupt kills the relay at the step that was chosen, while the writers commit the rest of the events.
func (d *demo) interrupt(ctx context.Context, r *relay, before int) (*leftBehind, error) {
	d.story.chapter("The crash")
	at := d.step
	if at.second {
		var err error
		if at, err = stepNamed(defaultStep); err != nil {
			return nil, err
		}
	}
	if err := d.storedAtLeast(ctx, before); err != nil { // no earlier event is pending then
		return nil, err
	}
	reached, err := at.arm(ctx, d.world)
	if err != nil {
		return nil, err
	}
	l := &leftBehind{written: d.startWriting(ctx, d.opts.events-before)}
	if err := reached(ctx); err != nil {
		return nil, err
	}
	if at.storing {
		if err := d.storedAtLeast(ctx, before+max(1, (d.opts.events-before)/2)); err != nil {
			return nil, err
		}
	}
	if at.term {
		if err := r.askToStop(ctx); err != nil {
			return nil, err
		}
		d.story.say("relay 1 was asked to stop (SIGTERM) and waits for the last acks")
	}
	return l, d.killed(ctx, r, at, l)
}

// killed kills the relay and tells what it leaves behind.
func (d *demo) killed(ctx context.Context, r *relay, at step, l *leftBehind) error {
	if err := d.crash(ctx, r); err != nil {
		return err
	}
	l.at, l.passed = time.Now(), &atomic.Int64{}
	d.story.say("%s", d.story.paint(red, fmt.Sprintf("relay %d was killed (SIGKILL), %s", len(d.relays), at.title)))
	return d.lookAround(ctx, at, l)
}

// lookAround tells which events are stored and which are not, while no relay runs. From then on it counts
// the events that PostgreSQL sends.
func (d *demo) lookAround(ctx context.Context, at step, l *leftBehind) error {
	stream, err := d.world.readStream(ctx)
	if err != nil {
		return err
	}
	l.stored = len(stream)
	again, err := d.world.sentAgain(ctx)
	if err != nil {
		return err
	}
	unconfirmed := len(again) - compare(again, stream).lost
	d.story.say("%s", d.story.paint(bold, things(unconfirmed, "event")+" stored, not yet confirmed; "+
		things(len(again)-unconfirmed, "event")+" committed, not yet stored"))
	d.story.more("%s", at.left)
	d.story.more("The dead relay leaves nothing else: the next one resumes from slot and stream alone.")
	d.world.proxy.OnPg(func(m sandbox.PgMessage) sandbox.Action {
		if m.Copy == 'w' && m.Pgoutput == 'I' {
			l.passed.Add(1)
		}
		return sandbox.Forward
	})
	return nil
}

// takeOver starts the next relay, and one more if the step kills that relay, too. It waits
// until all events are delivered.
func (d *demo) takeOver(ctx context.Context, l *leftBehind) error {
	d.story.chapter("The next relay")
	if d.step.second {
		reached, err := d.step.arm(ctx, d.world)
		if err != nil {
			return err
		}
		r, err := d.nextRelay(ctx, l)
		if err != nil {
			return err
		}
		if err := reached(ctx); err != nil {
			return err
		}
		if err := d.killed(ctx, r, d.step, l); err != nil {
			return err
		}
	}
	if _, err := d.nextRelay(ctx, l); err != nil {
		return err
	}
	if err := d.written(ctx, l.written); err != nil {
		return err
	}
	if err := d.settle(ctx); err != nil {
		return err
	}
	stored, err := d.world.stored(ctx)
	if err != nil {
		return err
	}
	sent, added := int(l.passed.Load()), stored-l.stored
	d.story.say("relay %d first read the end of the stream to learn what was stored. Then PostgreSQL sent it %s:",
		len(d.relays), things(sent, "event"))
	d.story.more("%s were in the stream already and were skipped, %s were new and were stored.", count(sent-added), count(added))
	return nil
}

// nextRelay starts a relay in place of the dead one.
func (d *demo) nextRelay(ctx context.Context, l *leftBehind) (*relay, error) {
	committed := d.orders.count()
	r, err := d.startRelay(ctx)
	if err != nil {
		return nil, err
	}
	d.story.say("relay %d holds the slot (pid %d), %.1f s after the kill. When it started, %s had committed and %s were stored.",
		len(d.relays), r.PID(), time.Since(l.at).Seconds(), things(committed, "event"), count(l.stored))
	return r, nil
}
