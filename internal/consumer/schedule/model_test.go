package schedule

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// message is one sequence of the model's stream.
type message struct {
	durable string // the JetStream consumer that gets it; "": none of this service
	commit  int64  // the number of the commit that wrote its record; 0: it has none
}

// model is a stream, a service with two partitions, and that service's database.
type model struct {
	random   *rand.Rand
	rarity   int       // one message in so many is for the service
	messages []message // by sequence
	first    uint64
	acked    map[string]uint64
	commits  int64
	server   int
	wentBack bool

	schedule *Service
	rowsRead int
}

func newModel(seed uint64, rarity int) *model {
	return &model{
		random: rand.New(rand.NewPCG(seed, 0)), rarity: rarity, messages: make([]message, 1), first: 1,
		acked: map[string]uint64{"a": 0, "b": 0}, schedule: &Service{},
	}
}

func (m *model) last() uint64 { return uint64(len(m.messages) - 1) }

func (m *model) anyDurable() string { return []string{"a", "b"}[m.random.IntN(2)] }

func (m *model) publish(n int) {
	for range n {
		var next message
		if m.random.IntN(m.rarity) == 0 {
			next.durable = m.anyDurable()
		}
		m.messages = append(m.messages, next)
	}
}

func (m *model) commit(sequence uint64) {
	m.commits++
	m.messages[sequence].commit = m.commits
}

// consume acks the messages among the next n sequences. A stray replica does that without a record.
func (m *model) consume(durable string, n uint64, stray bool) {
	from := max(m.acked[durable]+1, m.first)
	for sequence := from; sequence < from+n && sequence <= m.last(); sequence++ {
		if m.messages[sequence].durable != durable {
			continue
		}
		m.acked[durable] = sequence
		if !stray {
			m.commit(sequence)
		}
	}
}

func (m *model) catchUp() {
	m.consume("a", m.last(), false)
	m.consume("b", m.last(), false)
}

// loseCommits takes the latest commits away, as a crash does.
func (m *model) loseCommits(n int64) {
	for i := range m.messages {
		if m.messages[i].commit > m.commits-n {
			m.messages[i].commit = 0
		}
	}
}

func (m *model) isLost(sequence uint64) bool {
	at := m.messages[sequence]
	return at.durable != "" && sequence <= m.acked[at.durable] && at.commit == 0
}

// lost is the full comparison.
func (m *model) lost() (sequences []uint64) {
	for sequence := m.first; sequence <= m.last(); sequence++ {
		if m.isLost(sequence) {
			sequences = append(sequences, sequence)
		}
	}
	return sequences
}

func (m *model) redeliver() {
	for _, sequence := range m.lost() {
		m.commit(sequence)
	}
}

func (m *model) tally(b Block) Tally {
	t := Tally{Block: b}
	for sequence := max(b.First(), m.first); sequence <= min(b.Last(), m.last()); sequence++ {
		switch at := m.messages[sequence]; {
		case at.durable == "":
		case sequence > m.acked[at.durable]:
			t.Unacked = true
		case at.commit == 0:
			t.Lost++
		default:
			m.rowsRead++
			t.Recorded = true
			t.Newest = time.Unix(max(at.commit, t.Newest.Unix()), 0)
		}
	}
	return t
}

const unlimited = 1 << 30

// round compares up to so many due blocks and stale ones.
func (m *model) round(due, stale int) Totals {
	acked := map[string]uint64{"a": m.acked["a"], "b": m.acked["b"]}
	m.schedule.Begin(View{Basis: fmt.Sprint(m.server), First: m.first, Last: m.last(), Acked: acked}, m.wentBack)
	m.wentBack = false
	m.serve(Due, due)
	m.serve(Stale, stale)
	return m.schedule.Totals()
}

func (m *model) serve(q Queue, limit int) {
	var tallies []Tally
	for _, b := range m.schedule.Pending(q, limit) {
		tallies = append(tallies, m.tally(b))
	}
	m.schedule.Record(tallies)
}

// work lets ordinary things happen, beside rounds that end early.
func (m *model) work() {
	for range m.random.IntN(8) {
		switch m.random.IntN(8) {
		case 0, 1:
			m.publish(m.random.IntN(1500))
		case 2, 3, 4:
			m.consume(m.anyDurable(), m.random.Uint64N(3000), false)
		case 5:
			m.first = min(m.first+m.random.Uint64N(600), m.last()+1)
		default:
			m.round(m.random.IntN(6), m.random.IntN(4))
		}
	}
}

// fail lets one thing go wrong, and returns its name.
func (m *model) fail() string {
	switch m.random.IntN(5) {
	case 0:
		m.loseCommits(1 + m.random.Int64N(int64(3000/m.rarity)))
		m.round(unlimited, 0) // before its witness can leave the stream
		return "crash"
	case 1:
		m.messages[m.random.IntN(len(m.messages))].commit = 0
		m.server++
		return "failover that loses one slow commit"
	case 2:
		m.consume(m.anyDurable(), m.random.Uint64N(700), true)
		return "stray replica"
	case 3:
		m.messages = m.messages[:max(int(m.first), len(m.messages)-m.random.IntN(900))]
		m.publish(m.random.IntN(1200))
		m.wentBack = true
		return "stream that goes back"
	}
	m.loseCommits(m.random.Int64N(500))
	m.schedule = &Service{}
	return "loss while the watcher is down"
}

// settle runs enough rounds for each faulty block to have its turn.
func (m *model) settle() (totals Totals) {
	for range len(m.schedule.faulty()) + 2 {
		totals = m.round(unlimited, unlimited)
	}
	return totals
}

func TestScheduleAgreesWithAFullComparison(t *testing.T) {
	t.Parallel()
	withLoss := map[string]int{}
	for seed := range uint64(120) {
		m := newModel(seed, []int{1, 10, 600}[seed%3])
		for step := range 12 {
			m.work()
			m.redeliver() // a consumer that is ahead of its stream has skipped new messages
			if got := m.settle(); got != (Totals{Swept: true}) {
				t.Fatalf("seed %d, step %d: %+v without a loss", seed, step, got)
			}
			m.consume(m.anyDurable(), m.random.Uint64N(500), false)
			fault := m.fail()
			m.work()
			want := Totals{Lost: uint64(len(m.lost())), Swept: true}
			if got := m.settle(); got != want {
				t.Fatalf("seed %d, step %d, after a %s: %+v, want %+v", seed, step, fault, got, want)
			}
			withLoss[fault] += min(1, int(want.Lost))
		}
	}
	for fault, n := range withLoss {
		if n < 20 {
			t.Errorf("only %d histories lost an effect by a %s", n, fault)
		}
	}
}

// swept returns a model whose service has handled n messages, all of which were compared.
func swept(n int) *model {
	m := newModel(1, 1)
	m.publish(n)
	m.catchUp()
	m.settle()
	return m
}

func TestCureShowsInTwoRoundsDuringASweep(t *testing.T) {
	t.Parallel()
	m := swept(20_000)
	m.loseCommits(5000)
	m.settle()
	m.server++
	if got := m.round(unlimited, 0); got.Lost != 5000 {
		t.Errorf("a new sweep has changed the count: %+v", got)
	}
	m.redeliver()
	m.round(unlimited, 0)
	if got := m.round(unlimited, 0); got.Lost != 0 || got.Unchecked == 0 || !got.Swept {
		t.Errorf("%+v, want no loss, in the middle of a later sweep", got)
	}
}

func TestFirstRoundReachesTheLastAckOfAServiceThatIsBehind(t *testing.T) {
	t.Parallel()
	m := swept(2000)
	m.publish(20_000)
	m.loseCommits(1)
	m.schedule = &Service{}
	if got := m.round(unlimited, 1); got.Lost != 1 || got.Swept {
		t.Errorf("%+v, want one loss, before the end of the first sweep", got)
	}
}

func TestFailoverOfAServiceThatIsBehindNeedsNoSweep(t *testing.T) {
	t.Parallel()
	m := swept(2000)
	m.publish(50_000)
	m.settle()
	m.consume("a", 3000, false)
	m.loseCommits(80)
	m.server++
	m.consume("a", 3000, false)
	if got := m.round(unlimited, 0); got.Lost != 80 {
		t.Errorf("%+v", got)
	}
}

func TestLastAckOfARecreatedConsumerIsDue(t *testing.T) {
	t.Parallel()
	var s Service
	s.Begin(View{Basis: "old", First: 1, Last: 9000, Acked: map[string]uint64{"a": 9000}}, false)
	s.Begin(View{Basis: "new", First: 1, Last: 9000, Acked: map[string]uint64{"a": 700}}, false)
	if !s.Awaits(Due, BlockOf(700)) {
		t.Error("its block waits for the sweep")
	}
}

func TestJumpOfAnAckLeavesMostToTheSweep(t *testing.T) {
	t.Parallel()
	var s Service
	for _, acked := range []uint64{0, 10 * aheadOfSweep} {
		s.Begin(View{Basis: "same", First: 1, Last: 10 * aheadOfSweep, Acked: map[string]uint64{"a": acked}}, false)
	}
	if due := len(s.Pending(Due, unlimited)); due != aheadOfSweep/BlockSize+1 {
		t.Errorf("%d blocks are due", due)
	}
}

func TestMessagesThatReturnToTheStreamAreCompared(t *testing.T) {
	t.Parallel()
	m := swept(3000)
	m.first = 2000
	m.loseCommits(5)
	m.messages[1].commit = 0
	m.settle()
	m.first = 1
	if got := m.round(0, unlimited); got.Lost != 6 {
		t.Errorf("%+v", got)
	}
}

// The records of one transaction have one time, and a batch of held events can span many blocks.
func TestEachBlockOfTheNewestTransactionIsAWitness(t *testing.T) {
	t.Parallel()
	batch := []uint64{100, 400, 700}
	for _, lost := range batch {
		m := swept(3000)
		for _, sequence := range batch {
			m.messages[sequence].commit = m.commits + 1
		}
		m.server++
		m.settle()
		m.messages[lost].commit = 0
		for range batch {
			m.round(unlimited, 0)
		}
		if got := m.schedule.Totals(); got.Lost != 1 {
			t.Errorf("without the record of message %d: %+v", lost, got)
		}
	}
}

// The last commit is of an event in the block before the last, and its transaction was not the last to begin.
func TestWitnessesReachAcrossTheEndOfABlock(t *testing.T) {
	t.Parallel()
	m := swept(4 * BlockSize)
	m.commit(m.last())
	m.settle()
	m.messages[m.last()-1].commit = 0
	if got := m.round(unlimited, 0); got.Lost != 1 {
		t.Errorf("%+v", got)
	}
}

func TestRowsReadFollowTheEvents(t *testing.T) {
	t.Parallel()
	const rounds, events = 20, 3000
	for name, before := range map[string]func(*model){
		"caught up":        func(*model) {},
		"far behind":       func(m *model) { m.publish(50_000) },
		"with a huge loss": func(m *model) { m.loseCommits(50_000) },
	} {
		m := swept(200_000)
		before(m)
		m.settle()
		m.rowsRead = 0
		for range rounds {
			m.publish(events)
			m.consume("a", events, false)
			m.consume("b", events, false)
			m.round(unlimited, unlimited)
		}
		if most := rounds * (events + 3*BlockSize); m.rowsRead > most {
			t.Errorf("%s: %d rows were read, want at most %d", name, m.rowsRead, most)
		}
	}
}

func TestFurtherLossesBeginNoSweep(t *testing.T) {
	t.Parallel()
	m := swept(5000)
	for _, wantSweep := range []bool{true, false} {
		m.publish(100)
		m.consume("a", 100, true)
		if got := m.round(unlimited, 0); (got.Unchecked > 0) != wantSweep {
			t.Errorf("%+v, want a sweep: %t", got, wantSweep)
		}
		m.settle()
	}
}

func TestRuns(t *testing.T) {
	t.Parallel()
	if got, want := Runs([]Block{9, 1, 4, 5, 3, 9, 5}, 4), []Run{{9, 9}, {3, 5}}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
	var many []Block
	for b := range Block(runLength + 1) {
		many = append(many, b)
	}
	if got, want := Runs(many, unlimited), []Run{{1, runLength}, {0, 0}}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}
