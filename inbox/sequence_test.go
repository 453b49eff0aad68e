package inbox

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

// The number of an event shows that an earlier one is missing, or that the event is late. The application chooses whether it
// is handled.
func TestRunGap(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	for name, c := range map[string]struct {
		cfg    Config
		stored []string // id:number, and ! if a repair sent the event
		want   []string
		dead   []string
	}{
		"accept":               {Config{}, []string{"a:1", "c:3", "d:4", "b:2"}, []string{"a", "c", "d", "b"}, nil},
		"refuse":               {Config{RefuseGaps: true}, []string{"a:1", "c:3", "d:4", "b:2"}, []string{"a", "d"}, []string{"c", "b"}},
		"refuse, in a batch":   {Config{RefuseGaps: true, Batch: 10}, []string{"a:1", "c:3", "d:4", "b:2"}, []string{"a", "d"}, []string{"c", "b"}},
		"begins in the middle": {Config{RefuseGaps: true}, []string{"g:7", "h:8"}, []string{"g", "h"}, nil},
		"no numbers":           {Config{RefuseGaps: true}, []string{"a:0", "b:0"}, []string{"a", "b"}, nil},
		"a repaired event":     {Config{RefuseGaps: true}, []string{"a:1", "b:2", "d:4", "c:3!", "e:5"}, []string{"a", "b", "c", "e"}, []string{"d"}},
		"a number twice":       {Config{RefuseGaps: true}, []string{"a:1", "b:1", "c:2"}, []string{"a", "c"}, []string{"b"}},
		"fail":                 {Config{OnGap: GapFail}, []string{"a:1", "c:3", "d:4", "b:2"}, []string{"a", "d"}, []string{"c", "b"}},
		"wait, and it comes":   {Config{OnGap: GapWait}, []string{"a:1", "c:3", "d:4", "b:2"}, []string{"a", "b", "c", "d"}, nil},
		"wait, in vain":        {Config{OnGap: GapWait, GapPatience: 50 * time.Millisecond}, []string{"a:1", "c:3", "d:4"}, []string{"a", "d"}, []string{"c"}},
		"wait, in a batch":     {Config{OnGap: GapWait, Batch: 10}, []string{"a:1", "c:3", "d:4", "b:2"}, []string{"a", "b", "c", "d"}, nil},
		"wait, reversed":       {Config{OnGap: GapWait}, []string{"a:1", "e:5", "d:4", "c:3", "b:2"}, []string{"a", "b", "c", "d", "e"}, nil},
		"wait for a repair":    {Config{OnGap: GapWait, RefuseGaps: true}, []string{"a:1", "d:4", "c:3!", "b:2!"}, []string{"a", "b", "c", "d"}, nil},
		"wait, a number twice": {Config{OnGap: GapWait}, []string{"a:1", "b:1", "c:2"}, []string{"a", "c"}, []string{"b"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := openConsumerWorld(t, noRedelivery)
			for _, s := range c.stored {
				id, number, _ := strings.Cut(s, ":")
				msg := m.message(id, "a0", int(number[0]-'0'))
				if strings.HasSuffix(number, "!") {
					msg.Header.Set(outbox.HeaderRepaired, "true")
				}
				if _, err := m.js.PublishMsg(t.Context(), msg); err != nil {
					t.Fatal(err)
				}
			}
			r := m.start(c.cfg)
			m.settled()
			if got := m.effects(""); !slices.Equal(got, c.want) {
				t.Errorf("effects of %v, want %v", got, c.want)
			}
			dead, err := Dead(t.Context(), m.pool, m.name, 10)
			if err != nil {
				t.Fatal(err)
			}
			var got []string
			for _, d := range dead {
				got = append(got, d.ID)
			}
			if !slices.Equal(got, c.dead) {
				t.Errorf("dead %v, want %v", got, c.dead)
			}
			if said := strings.Contains(r.log.String(), "one after the other"); said != (name == "accept") {
				t.Errorf("a gap is told: %t", said)
			}
		})
	}
}

// An event that waits for another one holds up nobody else, and goes on when the other one comes much later.
func TestRunGapLate(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	r := m.start(Config{OnGap: GapWait, FirstPause: time.Minute, MaxPause: time.Minute, GapPatience: time.Hour})
	m.publish("a", "a0", 1)
	m.publish("c", "a0", 3)
	r.log.wait(t, "an event waits for one before it")
	m.publish("x", "a1", 1)
	m.publish("b", "a0", 2)
	m.settled()
	if got := m.effects("a0"); !slices.Equal(got, []string{"a", "b", "c"}) {
		t.Errorf("effects of %v", got)
	}
	if got := m.effects("a1"); !slices.Equal(got, []string{"x"}) {
		t.Errorf("effects of %v", got)
	}
}

// The producer numbers all events of an order, and this consumer's filter leaves the second one of each out.
func TestFilterSkipsNumbers(t *testing.T) {
	t.Parallel()
	const orders, cause = 5, "filter leaves out"
	open := func(t *testing.T) *consumerWorld {
		t.Helper()
		m := openConsumerWorld(t, noRedelivery)
		for i := range orders {
			m.publish(fmt.Sprint("placed ", i), fmt.Sprint("order-", i), 1)
			m.publish(fmt.Sprint("cancelled ", i), fmt.Sprint("order-", i), 3)
		}
		return m
	}
	t.Run("GapAccept", func(t *testing.T) {
		t.Parallel()
		m := open(t)
		for i := range orders {
			m.publish(fmt.Sprint("late ", i), fmt.Sprint("order-", i), 2)
		}
		r := m.start(Config{})
		m.settled()
		if skipped, back := r.log.count("number 3 comes after 1"), r.log.count("number 2 comes after 3"); skipped != 1 || back != orders {
			t.Errorf("%d warnings of a skipped number, and %d of one that goes back", skipped, back)
		}
		m.must(r.stop())
		if r.log.count(cause) != 2 || r.log.count(fmt.Sprint("times=", orders-1)) != 1 {
			t.Error("want the cause in the warning, and in a count of the other gaps")
		}
	})
	for name, policy := range map[string]Gap{"GapWait": GapWait, "GapFail": GapFail} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sandbox.Raced(t)
			m := open(t)
			m.start(Config{OnGap: policy, GapPatience: time.Millisecond})
			m.settled()
			if dead := m.dead(); len(dead) != orders || !strings.Contains(dead[0].Reason, cause) {
				t.Errorf("dead: %+v", dead)
			}
		})
	}
}
