package balance

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/slot"
)

func TestUntilWhenAServerMayHaveReplayed(t *testing.T) {
	t.Parallel()
	started := time.Unix(1_800_000_000, 0)
	before := started.Add(-time.Hour)
	after := started.Add(time.Hour)
	recovered := pglogrepl.LSN(1)
	for name, c := range map[string]struct {
		state slot.State
		want  int64
	}{
		"a clean start": {slot.State{Timeline: "1"}, started.UnixMicro()},
		"a crash":       {slot.State{Timeline: "1", RecoveredLSN: &recovered}, math.MaxInt64},
		"a promotion":   {slot.State{Timeline: "2", RecoveredLSN: &recovered, ReplayedAt: &after}, after.Add(time.Minute).UnixMicro()},
		"a restore":     {slot.State{Timeline: "2", RecoveredLSN: &recovered, ReplayedAt: &before}, started.UnixMicro()},
		"Aurora":        {slot.State{}, math.MaxInt64},
	} {
		c.state.Started = started
		if got := replayedUntil(c.state); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}

func TestWhichRowMayBeReplayed(t *testing.T) {
	t.Parallel()
	const until = 5
	for name, c := range map[string]struct {
		committed, created int64
		zoneless, want     bool
	}{
		"committed by then":       {committed: 5, created: 9, want: true},
		"committed later":         {committed: 6, created: 1, zoneless: true},
		"created by then":         {created: 5, want: true},
		"created later":           {created: 6},
		"created at a local time": {created: 6, zoneless: true, want: true},
		"without any time":        {want: true},
	} {
		row := rank{order: rowset.Order{Committed: c.committed}, created: c.created}
		if got := row.mayBeReplayed(until, c.zoneless); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}

// sendReplayed takes rows in the order of their inserts, and returns their indexes in the order of sending.
func sendReplayed(t *testing.T, rows []rank) (sent []int64, guess bool) {
	t.Helper()
	chosen := extsort.New(byRank, false)
	defer chosen.Close()
	replayed := newReplayedEvents(chosen.Add)
	for i, row := range slices.Backward(rows) {
		replayed.add(event{rank: row, number: int64(i)})
	}
	if err := replayed.inferCommands(); err != nil {
		t.Fatal(err)
	}
	for sorted := chosen.Sorted(); sorted.Peek() != nil; {
		sent = append(sent, sorted.Pop().number)
	}
	guess, err := guessed(chosen)
	if err != nil || len(sent) != len(rows) {
		t.Fatalf("%d of %d events are sent: %v", len(sent), len(rows), err)
	}
	return sent, guess
}

// randomInserts returns the rows of a few transactions with savepoints, which jump between pages and tables. Half of
// the rows have lost their commands.
func randomInserts(random *rand.Rand) (rows []rank) {
	row := rank{order: rowset.Order{Committed: 1}}
	for range 2 + random.IntN(10) {
		row.line++
		row.order.Age = random.Int32N(3)
		row.order.Command += random.Int32N(2)
		if random.IntN(4) == 0 {
			row.order = rowset.Order{Committed: row.order.Committed + 1}
		}
		if random.IntN(3) == 0 {
			row.heap = random.Uint32N(2)
			row.block = random.Uint32N(3)
		}
		replayed := row
		if random.IntN(2) == 0 {
			replayed.order.Command = 0
		}
		rows = append(rows, replayed)
	}
	return rows
}

func TestReplayedRowsAreInOrderUnlessThatIsCalledAGuess(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		fill     func(row *rank, insert int64)
		mayGuess bool
	}{
		"clock_timestamp()":    {func(row *rank, insert int64) { row.created = insert }, false},
		"now() and serial ids": {func(row *rank, insert int64) { row.serial = insert }, false},
		"a coarse clock":       {func(row *rank, insert int64) { row.created = insert / 3 }, true},
		"now() and UUIDs":      {func(*rank, int64) {}, true},
	} {
		for seed := range uint64(2000) {
			rows := randomInserts(rand.New(rand.NewPCG(seed, 0)))
			for i := range rows {
				beginning := 1000 * (20 - rows[i].order.Committed) // a later transaction has begun earlier
				c.fill(&rows[i], beginning+int64(i))
			}
			sent, guess := sendReplayed(t, rows)
			if guess && c.mayGuess {
				continue
			}
			if guess || !slices.IsSorted(sent) {
				t.Fatalf("%s, seed %d: the order is %v (a guess: %t) for %+v", name, seed, sent, guess, rows)
			}
		}
	}
}

// Each list is in the order of its inserts.
func TestReplayedRowsWithMissingOrContrarySigns(t *testing.T) {
	t.Parallel()
	command := func(id int32) rowset.Order { return rowset.Order{Committed: 1, Command: id} }
	for name, c := range map[string]struct {
		rows  []rank
		want  []int64
		guess bool
	}{
		"known commands overrule created_at": {
			[]rank{{order: command(1), created: 2, block: 2}, {order: command(2), created: 1}}, []int64{0, 1}, false,
		},
		"known commands show that created_at is no guide": {
			[]rank{{order: command(0), created: 3}, {order: command(1), created: 2, block: 1}, {order: command(2), created: 1, block: 2}},
			[]int64{0, 1, 2},
			true,
		},
		"a serial id overrules created_at": {
			[]rank{{order: command(0), serial: 1, created: 2}, {order: command(1), serial: 2, created: 1, block: 1}}, []int64{0, 1}, true,
		},
		"vacuum has freed a line between two inserts": {
			[]rank{{order: command(0), created: 1, line: 7}, {order: command(1), created: 2, line: 2}}, []int64{0, 1}, true,
		},
		"a polling job has updated an earlier row afterwards": {
			[]rank{{earlier: true, order: rowset.Order{Committed: 2}}, {order: command(1), created: 1}, {order: command(0), created: 2}},
			[]int64{0, 1, 2},
			false,
		},
		"a backdated row has lost its command": {
			[]rank{{order: command(1), created: 2, line: 1}, {order: command(0), created: 1, line: 2}}, []int64{1, 0}, true,
		},
		"the next page": {
			[]rank{{order: command(1), block: 1}, {order: command(0), block: 2}, {order: command(0), block: 2, line: 1}},
			[]int64{0, 1, 2},
			true,
		},
		"the row after a first write has filled an earlier page": {
			[]rank{{order: command(0), block: 2}, {order: command(1), block: 1}}, []int64{0, 1}, true,
		},
		"the next line": {
			[]rank{{order: command(1), line: 1}, {order: command(0), line: 2}}, []int64{0, 1}, false,
		},
		"another table": {
			[]rank{{order: command(0), heap: 2, block: 2}, {order: command(1), heap: 1}}, []int64{0, 1}, true,
		},
	} {
		if sent, guess := sendReplayed(t, c.rows); !slices.Equal(sent, c.want) || guess != c.guess {
			t.Errorf("%s: the order is %v (a guess: %t)", name, sent, guess)
		}
	}
}
