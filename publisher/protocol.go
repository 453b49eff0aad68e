package publisher

import (
	"errors"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// protocol is how an epoch keeps its messages in order and learns that they are stored. It reports through epoch.ack
// and epoch.fail. receive runs on a goroutine of the client library, all other methods on the loop.
type protocol interface {
	// room reports whether a message may be sent now.
	room() bool
	// send publishes an event. The error is errNotYet, an *outbox.PoisonError or an *EpochError.
	send(o outgoing) error
	// flush ends a turn of sending, in which a message that outgoing.more announced may not have come.
	flush() error
	// receive takes an answer of the server.
	receive(m *nats.Msg)
	// tend does what is due at each turn of the loop. The server was last heard at the time heard.
	tend(now, heard time.Time) error
	// tendAt returns when tend is due without an answer; zero: never.
	tendAt(heard time.Time) time.Time
}

// errNotYet means that this event must wait for an answer, which wakes the loop.
var errNotYet = errors.New("the event cannot be sent yet")

// outgoing is the next event, and what a protocol needs to know about the window.
type outgoing struct {
	event         *outbox.Event
	ordinal, read uint64 // of the event, and of the newest one in the window
	more          bool   // the next event can follow at once
	pendingBytes  int
	now           time.Time
	idle          time.Duration // for which nothing has been in flight
}

// batchPart is the part of the window's bytes that a batch may have: a slow network must not look like a dead one.
const batchPart = 16

// protocolFor chooses and sets up the protocol of an epoch: lockstep under any fence but the stream fence, else batches
// if the stream allows fast-ingest batches, else singles.
func (p *Publisher) protocolFor(e *epoch, s stream.State) protocol {
	batchBytes := max(1, p.cfg.WindowBytes/batchPart)
	switch fence := p.cfg.fence(s); {
	case fence != stream.FenceStream:
		l := &lockstep{epoch: e, expected: p.own, maxSize: 1, maxBytes: batchBytes, aloneUntil: p.atomicPause.until}
		if fence == stream.FenceSubject {
			l.filter = p.cfg.subjects(s)
		}
		// A stream that republishes copies the batch headers, and a stream that takes the copies would obey them.
		if s.AllowAtomic && !s.Republish && fence != stream.FencePlain {
			l.maxSize = p.maxAtomic
		}
		return l
	case s.AllowBatched:
		b := &batches{epoch: e, scope: &p.scope, doubts: &p.doubts, maxBytes: batchBytes}
		b.progress.reads = make(chan progressRead, progressReads)
		if p.cfg.DeferReadBacks {
			b.deferAfter = p.cfg.AckTimeout / 2
		}
		return b
	}
	return &singles{epoch: e}
}

func (c Config) fence(s stream.State) stream.Fence { return s.Fence(c.Fence, c.Template.String()) }

// subjects returns a filter for the stored messages of this slot.
func (c Config) subjects(s stream.State) string {
	subjects, err := stream.Pattern(c.Template.String())
	if err != nil || s.SubjectTransform {
		return ">"
	}
	return subjects
}

// fit returns a *finding.UnfitError if no epoch can begin in the stream.
func (c Config) fit(s stream.State) error {
	return append(s.Findings(c.Template.String()), s.JudgeFence(c.Fence, c.Template.String())...).Err()
}

// tellFence logs each change of the fence. The default of a private stream goes without saying.
func (p *Publisher) tellFence(s stream.State) {
	if fence := p.cfg.fence(s); fence != p.fence {
		p.fence = fence
		p.log.Info("publishing", "fence", fence, "contract", s.JudgeFence(fence, p.cfg.Template.String())[0].Text)
	}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
