package publisher

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// Defaults of a Config.
const (
	DefaultStream      = "OUTBOX"
	DefaultWindow      = 8192
	DefaultWindowBytes = 64 << 20
	DefaultAckTimeout  = 10 * time.Second
	DefaultTail        = 1 << 19
)

// Config configures a publisher.
type Config struct {
	Conn     stream.ConnConfig
	Stream   string
	Template outbox.Template
	Fence    stream.Fence // the same for all writers of a slot
	Window   int          // most pending events; 0: DefaultWindow
	// WindowBytes bounds the bytes of the pending events: payload, headers and outbox.EventOverhead each; 0:
	// DefaultWindowBytes.
	WindowBytes int
	// AckTimeout ends an epoch when events are in flight and no answer arrives for so long; 0: DefaultAckTimeout.
	AckTimeout time.Duration
	Tail       int // most ids of the stream's tail in memory: a longer tail is read in pieces; 0: DefaultTail
	// Skip holds transactions, in the form of outbox.FormatTransaction, whose poison events are left out. A position,
	// in the form of outbox.FormatPosition, names a single poison event.
	Skip map[string]bool
	Park bool // leave out every poison event
	// DeferReadBacks lets an epoch go on while JetStream's API does not answer. The caller then confirms only what
	// [Publisher.Proved] returns, and ends the session after an [ErrReplay].
	DeferReadBacks bool
	// Stored gets each event that was acked or found in the stream, with its sequence, before the event can be
	// confirmed. It must neither block nor keep the pointers. May be nil.
	Stored func(ev *outbox.Event, in *stream.State, sequence uint64)
	// Duplicate replaces Stored for an event that JetStream has acked as a duplicate of a message that is gone, so that
	// the two could not be compared. May be nil.
	Duplicate func(ev *outbox.Event, in *stream.State, sequence uint64)
}

// Validate joins all errors of the configuration, apart from those of Conn, which has its own Validate.
func (c Config) Validate() error {
	errs := []error{c.Fence.Validate()}
	bad := func(key string, value any, reason string) {
		errs = append(errs, &stream.ConfigError{Key: key, Value: fmt.Sprint(value), Reason: reason})
	}
	if c.Window < 0 || c.Window > 1<<20 {
		bad("window", c.Window, "want 1 to 1048576 events")
	}
	if c.WindowBytes < 0 {
		bad("window-bytes", c.WindowBytes, "want a positive number of bytes")
	}
	if c.AckTimeout < 0 {
		bad("ack-timeout", c.AckTimeout, "want a positive duration")
	}
	for transaction := range c.Skip {
		if _, _, err := outbox.ParsePosition(transaction); err == nil {
			continue
		}
		if _, err := outbox.ParseTransaction(transaction); err != nil {
			bad("skip-event", transaction, outbox.ErrTransaction.Error())
		}
	}
	return errors.Join(errs...)
}

// Counts counts what happened since the publisher was made.
type Counts struct {
	Published  uint64 // events acked by the stream
	Skipped    uint64 // events found in the tail, and so not sent
	Duplicates uint64 // events whose id the stream knew when they were sent, and which count as stored
	Dropped    uint64 // poison events that the operator told relay to skip
	Parked     uint64 // other poison events that were left out
	Reorders   uint64 // events found stored before an earlier one
	Foreign    uint64 // messages of others in the tail
	Epochs     uint64 // epochs that began
}

// Publisher has the window of pending events, and the epoch that stores them. It is owned by one goroutine; only
// Resume.Run runs beside it.
type Publisher struct {
	cfg    Config
	log    *slog.Logger
	counts Counts

	window     *window
	origin     outbox.Origin
	originText string
	wake       func()

	// What relay knows about pending events that may be in the stream already.
	tail        tail
	fresh       bool        // the session has had no epoch yet: the whole tail must be read
	absent      bool        // a pending event is not in the stream, so finding a later one there breaks the order
	thinned     bool        // the stream's own rules may have removed messages of the tail: absent proves nothing
	otherWriter otherWriter // who wrote into the stream before the epoch began
	unlogged    uint64      // events that count as stored because the stream knew their ids, since logDuplicates

	// Only for a repair: see Store.
	repairLSN  pglogrepl.LSN // Supply.Before, which Store sets; 0 in a relay: see repairing
	lostRaces  int           // epochs in a row that ended at once, because the relay was faster: see mostLost
	remembered bool          // decide has met a known id whose message is gone; resumeSupply pauses, and clears it

	// What tells a poison event. learn renews all three when an epoch begins. An event after judged that breaks the
	// rules is not poison yet: the limits may have changed, so relay asks the stream again.
	rules   stream.Rules
	checked uint64 // events up to this ordinal obey the rules
	judged  uint64 // events up to this ordinal were read before relay asked for the rules

	// What one epoch leaves for the next.
	scope       readBackScope
	doubts      doubts
	staged      staged
	atomicPause atomicPause
	fence       stream.Fence // of the last epoch
	maxAtomic   uint64       // most messages in an atomic batch; abort lowers it if the server refuses such a batch
	retried     bool         // a routine refusal was retried without a pause, and nothing was acked since

	link     *link
	epoch    *epoch       // nil between two epochs
	ended    *epoch       // the last epoch, until the next one begins
	suspect  uint64       // ordinal of the failed epoch's oldest event in flight, until the next epoch; 0: none
	stream   stream.State // when the epoch began
	last     uint64       // relay knows the stream up to this sequence: L, and then that of the last ack
	own      uint64       // the last sequence of relay's subjects, for a subject fence
	acked    uint64       // the highest L or ack since the last Regressed: a shorter stream has lost messages
	anchor   anchor       // the message at the sequence last
	progress time.Time    // the start of the ack timeout: the last answer, or a message after none was in flight
	closing  sync.WaitGroup
}

// New returns a publisher without a session.
func New(cfg Config, log *slog.Logger) *Publisher {
	if conn, err := cfg.Conn.Resolve(); err == nil { // each dial reports the error
		cfg.Conn = conn
	}
	if cfg.Window == 0 {
		cfg.Window = DefaultWindow
	}
	if cfg.WindowBytes == 0 {
		cfg.WindowBytes = DefaultWindowBytes
	}
	if cfg.AckTimeout == 0 {
		cfg.AckTimeout = DefaultAckTimeout
	}
	if cfg.Tail == 0 {
		cfg.Tail = DefaultTail
	}
	return &Publisher{
		cfg: cfg, log: log, window: newWindow(cfg.Window, cfg.WindowBytes),
		fence: stream.FenceStream, maxAtomic: defaultMaxAtomic,
	}
}

// Begin starts a session with an empty window: PostgreSQL sends again what is not confirmed. The publisher calls wake,
// from any goroutine, when there is something to Collect.
func (p *Publisher) Begin(origin outbox.Origin, wake func()) {
	p.Idle()
	p.suspect = 0
	p.fresh = true
	p.origin = origin
	p.originText = origin.String()
	p.wake = wake
}

// Close ends the connection. Nothing may be called after it.
func (p *Publisher) Close() {
	p.endEpoch()
	p.drop(p.link)
	p.closing.Wait()
}

// Idle ends the session and empties the window: a standby holds no events. The connection stays for the next session.
func (p *Publisher) Idle() {
	p.endEpoch()
	p.window.reset()
	p.tail = tail{}
	p.absent = false
	p.doubts.events = nil
}

// drop closes a connection beside the loop, since nc.Close waits for a write that hangs.
func (p *Publisher) drop(l *link) {
	if l != nil {
		p.closing.Go(l.nc.Close)
	}
}

func (p *Publisher) endEpoch() {
	if p.epoch != nil {
		p.epoch.end()
		p.ended = p.epoch
		p.epoch = nil
		p.doubts.unread = nil
		p.doubts.reading = nil
	}
}

// Full reports whether no event may be read until some are stored.
func (p *Publisher) Full() bool { return p.window.full() }

// Next returns the place for decoding the next event. Admit makes the event part of the window.
func (p *Publisher) Next() *outbox.Event { return &p.window.next().event }

// Read returns the number of events that were read in this session.
func (p *Publisher) Read() uint64 { return p.window.read }

// Stored returns the largest n such that the session's events 1..n are stored, or need not be.
func (p *Publisher) Stored() uint64 { return p.window.stored }

// Pending returns the number of pending events, and their bytes.
func (p *Publisher) Pending() (events, bytes int) {
	return int(p.window.read - p.window.stored), p.window.bytes
}

// Oldest returns the oldest pending event, or nil.
func (p *Publisher) Oldest() *outbox.Event {
	if p.window.read == p.window.stored {
		return nil
	}
	return &p.window.at(p.window.stored + 1).event
}

// Flight returns the number of events in flight: sent and not acked.
func (p *Publisher) Flight() int {
	if p.epoch == nil {
		return 0
	}
	return int(p.epoch.sent - p.epoch.counted)
}

// Blocked reports whether nothing can be sent before an answer arrives.
func (p *Publisher) Blocked() bool { return p.epoch != nil && !p.epoch.protocol.room() }

// Publishing reports whether an epoch runs.
func (p *Publisher) Publishing() bool { return p.epoch != nil }

// Counts returns the counts so far.
func (p *Publisher) Counts() Counts { return p.counts }

// Admit makes the event of Next part of the window, and looks its id up in the tail: the stream may have it already. If
// an unread rest of the tail may have the id, the event becomes unchecked, and is not sent yet. If the stream lacks the
// event, Admit sets p.absent, so that a later event in the stream is reported as out of order.
func (p *Publisher) Admit() {
	s := p.window.admit()
	ev := &s.event
	if !p.repairing() { // a repair makes its positions up, so they say nothing about the ids in the tail
		p.tail.passed(ev.Position) // frees the ids once PostgreSQL is beyond them all
	}
	at, there := p.tail.take(ev.ID)
	switch {
	case there:
		stored := p.found(s, at)      // false if that message may be another event with the id
		if stored && p.epoch == nil { // during an epoch Publish takes the event out of the window
			p.passFound()
		}
	case p.tail.hasRest(): // the unread rest of the tail may have the id
		s.unchecked = true
	default:
		p.absent = p.absent || !p.leaves(s) // an event that may have been left out as poison proves nothing
	}
}

// found handles a pending event whose id a message of the tail has. If the message has the event's position and commit
// time, it is that very event: found marks the event as stored, and returns true.
//
// Any other message may be another event, so its id goes back into the tail, and s.sameIDAt has the two compared later:
// see [idCollision]. A poison event is not compared. It cannot be stored, and the message can be the corrected event
// that was inserted later in its place.
func (p *Publisher) found(s *entry, at place) bool {
	if at.event != identityOf(&s.event) {
		p.tail.put(s.event.ID, at)
		if p.Judge(&s.event) == nil {
			s.sameIDAt = at.seq
		}
		return false
	}
	s.done = true
	s.sameIDAt = 0
	s.sequence = at.seq
	p.counts.Skipped++
	if p.absent && !p.thinned { // an earlier event is missing, and the stream's own rules cannot have removed it
		p.counts.Reorders++
		p.log.Error("order broken: an event is in the stream and an earlier one is not", "code", finding.OrderBroken,
			"event_id", s.event.ID, "position", outbox.FormatPosition(p.origin, s.event.Position))
	}
	return true
}
