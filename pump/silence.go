package pump

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/relay/relay/replication"
)

// busyMost bounds the silence of a walsender that holds the slot. It answers nobody while it works through a large
// transaction of other tables, and its successor would begin that work again.
const busyMost = 10 * time.Minute

func (p *Pump) patience() time.Duration { return max(p.cfg.SessionTimeout, busyMost) }

// start runs Session.Start, which can take minutes, and watches the walsender meanwhile. After the session timeout it
// inspects the catalog at intervals, and waits on only while that shows that the walsender holds the slot, for at most
// p.patience in all.
func (p *Pump) start(ctx context.Context, session *replication.Session) error {
	ctx, cancel := context.WithTimeout(ctx, p.patience())
	defer cancel()
	began := time.Now()
	pid := session.PID()
	starting := startTask(ctx, func() {}, func(ctx context.Context) (struct{}, error) {
		return struct{}{}, session.Start(ctx)
	})
	defer p.heardAgain() // removes from the status what p.busy reports below
	for {
		select {
		case <-starting.done:
			return starting.err
		case now := <-time.After(min(p.cfg.SessionTimeout, checkEvery)):
			p.noteAlive(now)
			if now.Sub(began) < p.cfg.SessionTimeout {
				continue
			}
		}
		if p.showsHolder(ctx, session) {
			p.busy(began, pid)
			continue
		}
		starting.stop()
		if starting.err == nil {
			return nil // Start succeeded before it was cancelled
		}
		return fmt.Errorf("start replication: %w", replication.ErrSilent)
	}
}

// showsHolder asks PostgreSQL, and reports whether that shows the session's walsender holding the slot. If a whole
// inspection shows it, the status gets the slot's state.
func (p *Pump) showsHolder(ctx context.Context, session *replication.Session) bool {
	state, err := p.inspectBeside(ctx, p.walsender(session))
	if errors.Is(err, errStillHeld) {
		return true
	}
	if err != nil || uint32(holderIn(state).pid) != session.PID() {
		return false
	}
	p.note(func(s *Status) { s.Slot = state.Slot })
	return true
}

// silent is called after a read that brought nothing. Beyond the session timeout the session lasts only while the
// checks of the catalog show that its walsender holds the slot.
func (l *leader) silent(now time.Time) error {
	heard := l.session.Heard()
	switch {
	case now.Sub(heard) <= l.cfg.SessionTimeout:
		// So short a silence needs no explanation.
	case l.checkErr != nil && !errors.Is(l.checkErr, errStillHeld):
		// The last check has failed as well, so nothing shows that the walsender is alive.
		return fmt.Errorf("%w (%s)", replication.ErrSilent, now.Sub(heard).Round(time.Millisecond))
	case l.checkBeganAt.Before(heard):
		// The last check began before the silence, and says nothing about it. Check again at once.
		l.checkAt = now
	case l.check == nil:
		// A check that began during the silence has ended, and has found the slot held by this session.
		l.busy(heard, l.session.PID())
	}
	return nil
}

// busy reports a walsender that is alive and silent.
func (p *Pump) busy(since time.Time, pid uint32) {
	if p.status.Load().DecodingSince.IsZero() {
		p.log.Info("PostgreSQL is decoding: the walsender holds the slot and sends nothing",
			"since", since, "walsender_pid", pid)
		p.note(func(s *Status) { s.DecodingSince = since })
	}
}

// heardAgain removes from the status what busy has reported.
func (p *Pump) heardAgain() {
	if !p.status.Load().DecodingSince.IsZero() {
		p.note(func(s *Status) { s.DecodingSince = time.Time{} })
	}
}
