package inbox

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

var errOvertaken = errors.New("an event has overtaken an earlier one of its aggregate")

// The model has no clock, so it never gives the wait up: every event must have its effect, in order.
func TestTakeoverModel(t *testing.T) {
	t.Parallel()
	for seed := range sandbox.Scale[uint64](2_000, 20_000) {
		if err := newTakeoverModel(seed).play(t.Context()); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

// The model must be able to fail: it finds the late ack if the count relies on JetStream alone, and if it asks the
// database first.
func TestTakeoverModelFindsALateAck(t *testing.T) {
	t.Parallel()
	for name, view := range map[string]databaseView{"no database": viewOfNothing, "database first": viewBeforeInfo} {
		var err error
		var seed uint64
		for ; err == nil && seed < 20_000; seed++ {
			m := newTakeoverModel(seed)
			m.view = view
			err = m.play(t.Context())
		}
		if !errors.Is(err, errOvertaken) {
			t.Errorf("%s: the model finds %v", name, err)
		}
		t.Logf("%s: found with %d seeds", name, seed)
	}
}

// databaseView says which state of the database a count gets to see.
type databaseView int

const (
	viewWhenAsked databaseView = iota
	viewBeforeInfo
	viewOfNothing
)

// takeoverModel is a JetStream consumer, a database, and two sessions that compete for the pin. The sessions have the
// real lanes and the real countMissing. A seed chooses each step, also between the questions of one count.
type takeoverModel struct {
	random *rand.Rand
	view   databaseView
	calm   bool // nothing fails any more

	aggregates []string // of the events, whose stream sequences begin at 1

	// JetStream
	delivered jetstream.SequenceInfo
	unacked   map[uint64]bool
	due       []uint64 // to be delivered again
	pin       int      // odd while the second session has it
	answers   []modelAnswer

	processed map[uint64]bool
	sessions  [2]*modelSession
	workers   []*modelWorker // also those of sessions that have ended
	broken    error
}

// modelAnswer is an ack or a nak on its way.
type modelAnswer struct {
	sequence uint64
	ack      bool
}

type modelDelivery struct {
	*delivery
	pin int
}

type modelSession struct {
	lanes      *lanes
	inbound    []modelDelivery
	pin        int // of its first delivery
	lastNumber uint64
	counting   bool
}

type modelWorker struct {
	lanes     *lanes
	batch     []*delivery
	committed bool
}

func newTakeoverModel(seed uint64) *takeoverModel {
	m := &takeoverModel{
		random:    rand.New(rand.NewPCG(seed, 0)),
		unacked:   map[uint64]bool{},
		processed: map[uint64]bool{},
		sessions:  [2]*modelSession{{lanes: newLanes()}, {lanes: newLanes()}},
	}
	for range 8 {
		m.aggregates = append(m.aggregates, fmt.Sprint(m.random.IntN(3)))
	}
	return m
}

// play takes steps with faults, and then calm ones until all events are acked.
func (m *takeoverModel) play(ctx context.Context) error {
	const stormy, most = 300, 20_000
	for step := range most {
		m.calm = step > stormy
		m.step(ctx)
		allAcked := m.delivered.Stream == uint64(len(m.aggregates)) && len(m.unacked) == 0
		switch {
		case m.broken != nil:
			return m.broken
		case allAcked && len(m.processed) < len(m.aggregates):
			return errors.New("an event is acked without its effect")
		case allAcked:
			return nil
		}
	}
	return errors.New("the sessions make no progress")
}

func (m *takeoverModel) step(ctx context.Context) {
	i := m.random.IntN(len(m.sessions))
	switch m.random.IntN(10) {
	case 0, 1:
		m.deliver()
	case 2, 3:
		m.receive(i)
	case 4:
		m.take(m.sessions[i])
	case 5:
		m.work()
	case 6:
		m.answer()
	case 7:
		m.expireAckWait()
	case 8:
		m.count(ctx, m.sessions[i])
	case 9:
		m.disturb(i)
	}
}

func (m *takeoverModel) fails(oneIn int) bool { return !m.calm && m.random.IntN(oneIn) == 0 }

// disturb moves the pin, or ends a session.
func (m *takeoverModel) disturb(session int) {
	if m.fails(3) {
		m.pin += 1 + m.random.IntN(2) // the same replica can get it again, as after a restart of NATS
	}
	if m.fails(8) {
		m.endSession(session)
	}
}

// deliver sends an event to the session that has the pin. Redeliveries come first.
func (m *takeoverModel) deliver() {
	var sequence uint64
	switch {
	case len(m.due) > 0:
		sequence = m.due[0]
		m.due = m.due[1:]
	case m.delivered.Stream < uint64(len(m.aggregates)):
		m.delivered.Stream++
		sequence = m.delivered.Stream
		m.unacked[sequence] = true
	default:
		return
	}
	m.delivered.Consumer++
	if m.fails(8) {
		return
	}
	d := &delivery{Message: Message{StreamSequence: sequence}, lane: m.aggregates[sequence-1], number: m.delivered.Consumer}
	to := m.sessions[m.pin%2]
	to.inbound = append(to.inbound, modelDelivery{d, m.pin})
}

func (m *takeoverModel) redeliver(sequence uint64) {
	if m.unacked[sequence] && !slices.Contains(m.due, sequence) {
		m.due = append(m.due, sequence)
	}
}

func (m *takeoverModel) expireAckWait() { m.redeliver(1 + m.random.Uint64N(uint64(len(m.aggregates)))) }

func (m *takeoverModel) send(ack bool, events ...*delivery) {
	for _, sequence := range slices.Sorted(slices.Values(sequencesOf(events))) {
		if !m.fails(8) {
			m.answers = append(m.answers, modelAnswer{sequence, ack})
		}
	}
}

// answer lets any one of the acks and naks arrive.
func (m *takeoverModel) answer() {
	if len(m.answers) == 0 {
		return
	}
	i := m.random.IntN(len(m.answers))
	a := m.answers[i]
	m.answers = slices.Delete(m.answers, i, i+1)
	if !a.ack {
		m.redeliver(a.sequence)
		return
	}
	delete(m.unacked, a.sequence)
	m.due = slices.DeleteFunc(m.due, func(sequence uint64) bool { return sequence == a.sequence })
}

// receive does what session.read does with a delivery.
func (m *takeoverModel) receive(session int) {
	s := m.sessions[session]
	if len(s.inbound) == 0 {
		return
	}
	d := s.inbound[0]
	if s.lastNumber > 0 && d.pin != s.pin {
		m.endSession(session)
		return
	}
	s.inbound = s.inbound[1:]
	s.pin = d.pin
	if d.number > s.lastNumber+1 {
		s.lanes.pause()
	}
	s.lastNumber = d.number
	s.lanes.put(d.delivery)
}

// endSession gives back the events that no worker has. The workers go on, and ack what they finish.
func (m *takeoverModel) endSession(session int) {
	s := m.sessions[session]
	m.send(false, s.lanes.stop()...)
	for _, d := range s.inbound {
		m.send(false, d.delivery)
	}
	m.sessions[session] = &modelSession{lanes: newLanes()}
}

func (m *takeoverModel) take(s *modelSession) {
	if wouldWait := len(s.lanes.ready) == 0 || s.lanes.countPauses() > 0; wouldWait {
		return
	}
	m.workers = append(m.workers, &modelWorker{lanes: s.lanes, batch: s.lanes.take(1 + m.random.IntN(2))})
}

// work lets any one worker commit its batch, or ack it afterwards.
func (m *takeoverModel) work() {
	if len(m.workers) == 0 {
		return
	}
	i := m.random.IntN(len(m.workers))
	w := m.workers[i]
	if w.committed {
		m.send(true, w.batch...)
		w.lanes.done(w.batch...)
		m.workers = slices.Delete(m.workers, i, i+1)
		return
	}
	for _, d := range w.batch {
		m.process(d.StreamSequence)
	}
	w.committed = true
}

// process gives an event its effect, and judges the order.
func (m *takeoverModel) process(sequence uint64) {
	for earlier := uint64(1); earlier < sequence; earlier++ {
		if m.aggregates[earlier-1] == m.aggregates[sequence-1] && !m.processed[earlier] {
			m.broken = fmt.Errorf("%w: %d before %d", errOvertaken, sequence, earlier)
		}
	}
	m.processed[sequence] = true
}

// count does what resumeWhenComplete does with one count.
func (m *takeoverModel) count(ctx context.Context, s *modelSession) {
	pauses := s.lanes.countPauses()
	if pauses == 0 || s.counting {
		return
	}
	s.counting = true
	missing, _, err := countMissing(ctx, s.lanes, &modelWitnesses{takeoverModel: m})
	s.counting = false
	if err == nil && missing <= 0 {
		s.lanes.resume(pauses)
	}
}

// modelWitnesses answers the questions of one count. The model goes on while each question and answer is on its way.
type modelWitnesses struct {
	*takeoverModel
	beforeInfo map[uint64]bool // the processed events
}

func (w *modelWitnesses) delay(ctx context.Context) {
	for range w.random.IntN(1 << w.random.IntN(7)) { // mostly few steps
		w.step(ctx)
	}
}

func (w *modelWitnesses) consumerInfo(ctx context.Context) (*jetstream.ConsumerInfo, error) {
	w.beforeInfo = maps.Clone(w.processed)
	w.delay(ctx)
	defer w.delay(ctx)
	floor := w.delivered.Stream
	for sequence := range w.unacked {
		floor = min(floor, sequence-1)
	}
	return &jetstream.ConsumerInfo{
		Delivered: w.delivered, AckFloor: jetstream.SequenceInfo{Stream: floor}, NumAckPending: len(w.unacked),
	}, nil
}

func (w *modelWitnesses) recorded(ctx context.Context, events []*delivery) (map[*delivery]Outcome, error) {
	w.delay(ctx)
	defer w.delay(ctx)
	if w.fails(8) {
		return nil, errors.New("the database is unreachable")
	}
	seen := map[databaseView]map[uint64]bool{viewWhenAsked: w.processed, viewBeforeInfo: w.beforeInfo}[w.view]
	outcomes := map[*delivery]Outcome{}
	for _, d := range events {
		if seen[d.StreamSequence] {
			outcomes[d] = Duplicate
		}
	}
	return outcomes, nil
}

func (w *modelWitnesses) dismiss(_ context.Context, recorded map[*delivery]Outcome) {
	w.send(true, slices.Collect(maps.Keys(recorded))...)
}
