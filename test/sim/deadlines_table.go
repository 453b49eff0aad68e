package main

import (
	"slices"
	"time"
)

// The times that the manual promises. They repeat relay's constants, so that a change of one fails a deadline.
const (
	standbyPoll    = time.Second      // a standby asks for the slot, and a relay for a server that is away
	catalogCheck   = 5 * time.Second  // a relay inspects the catalog
	longestBackoff = 6 * time.Second  // between two attempts to publish: 5 s and a fifth of jitter
	confirmPace    = time.Second      // between two confirmations while events are pending
	defaultTimeout = 10 * time.Second // of a session, an ack and a drain
)

// shortTimeout is a setting that is far below its default.
const shortTimeout = 2 * time.Second

// outage returns a time after which every backoff has reached its limit, and no leader has yielded. It differs between
// the phases, so that it ends at several moments between two attempts.
func (w *world) outage() time.Duration { return 30*time.Second + w.plan.phase() }

func deadlines() []deadline {
	return slices.Concat(takeovers(), stops(), recoveries(), refusals(), shutdowns(), confirmations())
}

func withStandby(s *Set) { s.Relays = 2 }

func withShortSession(s *Set) { s.Session = shortTimeout }

// takeovers end when the next leader has stored an event.
func takeovers() []deadline {
	freeze := func(w *world, leader *relay) func() bool {
		leader.proc.Freeze()
		return w.delivery()
	}
	return []deadline{
		{
			name: "takeover after a stop", set: withStandby, most: standbyPoll,
			cause: func(w *world, leader *relay) func() bool {
				w.stop(leader)
				w.await(leader.ended)
				return w.delivery()
			},
		},
		{
			name: "takeover after a kill", set: withStandby, most: standbyPoll,
			cause: func(w *world, leader *relay) func() bool {
				w.kill(leader, true)
				return w.delivery()
			},
		},
		{name: "takeover from a frozen leader", set: withStandby, most: defaultTimeout + standbyPoll, cause: freeze},
		{
			name: "takeover from a frozen leader with a short session timeout", most: shortTimeout + standbyPoll,
			set: func(s *Set) {
				withStandby(s)
				withShortSession(s)
			},
			cause: freeze,
		},
		{
			name: "takeover from another program", most: standbyPoll,
			cause: func(w *world, leader *relay) func() bool {
				w.stop(leader)
				w.await(leader.ended)
				w.await(func() bool { return w.pg.Occupy(w.outage()) })
				w.revive(0)
				pass(w.outage())
				return w.delivery()
			},
		},
		{
			name: "a leader without NATS yields", least: shortTimeout - travel, most: shortTimeout,
			set: func(s *Set) { s.Yield = shortTimeout },
			cause: func(w *world, leader *relay) func() bool {
				w.js.Down(true)
				w.commit(1)
				return leader.standsBy
			},
		},
	}
}

// stops end when the relay has ended.
func stops() []deadline {
	unacked := func(w *world, leader *relay) func() bool {
		w.do(Step{Kind: "swallow", N: 1000})
		w.commit(5)
		pass(travel)
		w.stop(leader)
		return leader.ended
	}
	return []deadline{
		{
			name: "stop of an idle leader",
			cause: func(w *world, leader *relay) func() bool {
				w.stop(leader)
				return leader.ended
			},
		},
		{
			name: "stop of a standby", set: withStandby,
			cause: func(w *world, _ *relay) func() bool {
				standby := w.standby()
				w.stop(standby)
				return standby.ended
			},
		},
		{
			name: "stop with events in flight",
			cause: func(w *world, leader *relay) func() bool {
				w.backlog(50)
				pass(tick / 2)
				w.stop(leader)
				return leader.ended
			},
		},
		{
			name: "stop with a confirm delay", set: func(s *Set) { s.ConfirmDelay = time.Minute },
			cause: func(w *world, leader *relay) func() bool {
				w.stop(leader)
				return func() bool { return leader.ended() && w.confirmed() }
			},
		},
		{
			name: "stop without NATS",
			cause: func(w *world, leader *relay) func() bool {
				w.js.Down(true)
				w.commit(5)
				pass(time.Second)
				w.stop(leader)
				return leader.ended
			},
		},
		{
			name: "stop while PostgreSQL is frozen", most: defaultTimeout / 3,
			cause: func(w *world, leader *relay) func() bool {
				w.pg.Proc.Freeze()
				w.stop(leader)
				return leader.ended
			},
		},
		{name: "drain without acks", least: defaultTimeout, most: defaultTimeout, cause: unacked},
		{
			name: "drain without acks with a short drain timeout", least: shortTimeout, most: shortTimeout,
			set: func(s *Set) { s.Drain = shortTimeout }, cause: unacked,
		},
	}
}

// recoveries begin when a server is back.
func recoveries() []deadline {
	return []deadline{
		{
			name: "PostgreSQL returns", most: standbyPoll,
			cause: func(w *world, _ *relay) func() bool {
				w.pg.Crash()
				pass(w.outage())
				w.pg.Start()
				return w.delivery()
			},
		},
		{
			name: "NATS returns to a leader", most: longestBackoff,
			cause: func(w *world, _ *relay) func() bool {
				w.js.Down(true)
				w.commit(5)
				pass(w.outage())
				w.js.Start()
				return w.delivery()
			},
		},
		{
			name: "NATS returns to a standby", most: standbyPoll,
			cause: func(w *world, leader *relay) func() bool {
				w.kill(leader, true)
				w.js.Down(true)
				w.revive(0)
				pass(w.outage())
				w.js.Start()
				return w.delivery()
			},
		},
		{
			name: "NATS thaws", most: longestBackoff,
			cause: func(w *world, _ *relay) func() bool {
				w.js.Proc.Freeze()
				w.backlog(20)
				pass(w.outage())
				w.js.Proc.Thaw()
				return w.delivery()
			},
		},
		// Relay notices the silence when its next status update is due, which takes up to a third of the timeout.
		{
			name: "a half-open session is replaced", set: withShortSession, most: shortTimeout*4/3 + standbyPoll,
			cause: func(w *world, leader *relay) func() bool {
				w.pg.Refuse(true) // no inspection may tell the relay that the server has given up
				for _, conn := range slices.Concat(w.between(leader.proc, w.pg.Proc), w.pg.Proc.Conns()) {
					conn.Hold(true)
				}
				w.pending.Go(func() {
					w.await(leader.standsBy)
					w.pg.Refuse(false)
				})
				return w.delivery()
			},
		},
	}
}

// refusals end when the relay has ended or given up its session, because it must not go on.
func refusals() []deadline {
	ends := func(kind string) func(*world, *relay) func() bool {
		return func(w *world, leader *relay) func() bool {
			w.do(Step{Kind: kind})
			return leader.ended
		}
	}
	refusesToStart := func(kind string) func(*world, *relay) func() bool {
		return func(w *world, leader *relay) func() bool {
			w.kill(leader, true)
			w.do(Step{Kind: kind})
			w.start(0)
			return w.relay(0).ended
		}
	}
	const firstBackoff = 120 * time.Millisecond // after a session has ended
	return []deadline{
		{name: "the slot is lost", most: firstBackoff, cause: ends("slot-lost")},
		{name: "the slot is dropped", most: firstBackoff, cause: ends("slot-missing")},
		{name: "the table is unpublished", most: catalogCheck, cause: ends("unpublished")},
		{name: "start with a lost slot", cause: refusesToStart("slot-lost")},
		{name: "start without a slot", cause: refusesToStart("slot-missing")},
		{name: "start with an unpublished table", cause: refusesToStart("unpublished")},
		{
			name: "the slot is lost while NATS is frozen", most: firstBackoff,
			cause: func(w *world, leader *relay) func() bool {
				w.js.Proc.Freeze()
				w.commit(3)
				pass(travel)
				return ends("slot-lost")(w, leader)
			},
		},
		{
			name: "the table is unpublished between two sessions", most: standbyPoll,
			cause: func(w *world, leader *relay) func() bool {
				w.pg.Crash()
				w.do(Step{Kind: "unpublished"})
				pass(w.outage())
				w.pg.Start()
				return leader.ended
			},
		},
		{
			name: "the table is unpublished while publishing is paused", most: catalogCheck,
			cause: func(w *world, leader *relay) func() bool {
				w.js.Proc.Freeze()
				w.commit(1)
				pass(defaultTimeout + travel)
				return ends("unpublished")(w, leader)
			},
		},
		{
			name: "the relay becomes a synchronous standby while NATS is down", most: catalogCheck,
			cause: func(w *world, leader *relay) func() bool {
				w.js.Down(true)
				w.commit(1)
				w.pg.SetStandbyNames("*")
				w.later(w.outage(), func() { w.pg.SetStandbyNames("") })
				return leader.standsBy
			},
		},
		{
			name: "halt at a poison event",
			cause: func(w *world, leader *relay) func() bool {
				w.do(Step{Kind: "poison", N: 3})
				return leader.ended
			},
		},
	}
}

// shutdowns end when PostgreSQL has stopped. It waits for the relay's session.
func shutdowns() []deadline {
	stop := func(w *world, _ *relay) func() bool {
		w.pg.Stop()
		return func() bool { return !w.pg.Stopping() }
	}
	unacked := func(w *world, leader *relay) func() bool {
		w.js.Proc.Freeze()
		w.backlog(3)
		pass(travel)
		return stop(w, leader)
	}
	return []deadline{
		{name: "shutdown beside an idle relay", cause: stop},
		{name: "shutdown during a confirm delay", set: func(s *Set) { s.ConfirmDelay = time.Minute }, cause: stop},
		// The relay recognises the shutdown by ten requests for a confirmation.
		{name: "shutdown while events are unacked", most: travel, cause: unacked},
		// The relay reads nothing, so only its next inspection shows the shutdown.
		{
			name: "shutdown while the window is full", most: catalogCheck,
			set: func(s *Set) { s.Window = 2 }, cause: unacked,
		},
	}
}

// confirmations are about a relay without any fault.
func confirmations() []deadline {
	return []deadline{
		{
			name: "delivery after an idle time", set: withShortSession,
			cause: func(w *world, _ *relay) func() bool {
				pass(4 * shortTimeout)
				return w.delivery()
			},
		},
		{
			name: "confirmation after the confirm delay", least: shortTimeout - tick, most: shortTimeout + travel,
			set: func(s *Set) { s.ConfirmDelay = shortTimeout },
			cause: func(w *world, _ *relay) func() bool {
				w.await(w.delivery())
				return w.confirmed
			},
		},
		{
			name: "confirmations during a backlog", least: confirmPace - travel, most: confirmPace,
			set: func(s *Set) {
				// Events arrive faster than an ack returns, so some event is always pending.
				s.Pace = 40 * time.Millisecond
				s.Distance = 200 * time.Millisecond
			},
			cause: func(w *world, _ *relay) func() bool {
				moves := func() func() bool {
					from := w.pg.Confirmed()
					return func() bool { return w.pg.Confirmed() > from }
				}
				w.backlog(80) // lasts for about 5 s
				pass(time.Second)
				w.await(moves())
				return moves()
			},
		},
	}
}
