package pump

import (
	"log/slog"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// serialRow has its times in seconds. A created of 0 stands for a table without that column.
type serialRow struct{ id, created, committed int64 }

func micros(seconds int64) int64 { return time.Unix(seconds, 0).UnixMicro() }

func (r serialRow) restarts(w *idWatch) bool {
	return w.restarts(strconv.FormatInt(r.id, 10), micros(r.created), micros(r.committed))
}

func TestWhichRowShowsThatIDsHaveRestarted(t *testing.T) {
	t.Parallel()
	const hour = 3600
	for name, c := range map[string]struct {
		rows []serialRow
		want []int // the indexes of the rows that warn
	}{
		"a reset warns once":         {[]serialRow{{30, 10, 10}, {1, 20, 20}, {2, 30, 30}, {3, 40, 40}}, []int{1}},
		"a second reset":             {[]serialRow{{30, 10, 10}, {1, 20, 20}, {2, 30, 30}, {1, 40, 40}}, []int{1, 3}},
		"the highest id again":       {[]serialRow{{1, 10, 10}, {1, 20, 20}}, []int{1}},
		"a reset under traffic":      {[]serialRow{{30, 10, 10}, {1, 11, 11}, {2, 12, 12}, {3, 13, 13}, {4, 14, 14}}, []int{3}},
		"a slow transaction":         {[]serialRow{{30, 10, 10}, {29, 9, 600}}, nil},
		"a row that is sent again":   {[]serialRow{{1, 5, 5}, {30, 10, 10}, {1, 5, 600}}, nil},
		"no created_at":              {[]serialRow{{30, 0, 10}, {1, 0, 20}}, nil},
		"a clock that is ahead":      {[]serialRow{{30, 20, 10}, {29, 19, 30}}, nil},
		"a due time":                 {[]serialRow{{30, 10, 10}, {29, hour, 20}}, nil},
		"the first row of a session": {[]serialRow{{-5, 10, 10}}, nil},
	} {
		w := &idWatch{serial: true}
		var got []int
		for i, row := range c.rows {
			if row.restarts(w) {
				got = append(got, i)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: the rows %v warn, want %v", name, got, c.want)
		}
	}
}

func TestSessionBeginsAtTheNewestID(t *testing.T) {
	t.Parallel()
	own := outbox.Origin{Slot: "orders", System: "7"}
	newest := &stream.Message{EventID: "30", Origin: own, CommittedAt: time.Unix(10, 0), StoredAt: time.Unix(10, 0)}
	before, after := serialRow{30, 10, 10}, serialRow{1, 20, 20}

	w := &idWatch{serial: true}
	w.begin(newest, outbox.Origin{Slot: "orders", System: "8"})
	if after.restarts(w) {
		t.Error("the id of another cluster counts")
	}
	w.begin(newest, own)
	if !after.restarts(w) {
		t.Error("a reset from before the session does not show")
	}
	w.begin(newest, own) // the session has ended before it had stored or confirmed anything
	if before.restarts(w) || after.restarts(w) {
		t.Error("the same reset shows again")
	}
}

func TestWhichRowContradictsTheOrderOfTheInserts(t *testing.T) {
	t.Parallel()
	table := &outbox.Table{}
	first := rowGroup{commit: 1, table: table, aggregate: "a"}
	for name, c := range map[string]struct {
		first, second rowGroup
		created       int64 // of the second row; the first has 10
		want          bool
	}{
		"an older row":        {first, first, 9, true},
		"the same time":       {first, first, 10, false},
		"a NULL":              {first, first, 0, false},
		"another transaction": {first, rowGroup{2, table, "a"}, 9, false},
		"another table":       {first, rowGroup{1, &outbox.Table{}, "a"}, 9, false},
		"another aggregate":   {first, rowGroup{1, table, "b"}, 9, false},
		"no aggregate":        {rowGroup{1, table, ""}, rowGroup{1, table, ""}, 9, false},
	} {
		var w orderWatch
		if w.contradicts(c.first, 10) || w.contradicts(c.second, c.created) != c.want {
			t.Errorf("%s: want %t", name, c.want)
		}
		if c.want && w.contradicts(c.second, c.created-1) {
			t.Errorf("%s: it warns twice", name)
		}
	}
}

func TestWatchingAnEventAllocatesNothing(t *testing.T) { //nolint:paralleltest // AllocsPerRun counts all goroutines
	for id, serial := range map[string]bool{"123456789": true, "0192f3a1-7c0e-7b1c-9d4e-000000000001": false} {
		l := &leader{Pump: &Pump{log: slog.New(slog.DiscardHandler), ids: idWatch{serial: serial}}}
		ev := &outbox.Event{ID: id, AggregateID: "a", CommitTime: time.Unix(10, 0)}
		allocations := testing.AllocsPerRun(1000, func() {
			l.watchID(ev)
			l.watchOrder(ev)
		})
		if allocations != 0 {
			t.Errorf("the id %s takes %v allocations", id, allocations)
		}
	}
}
