package inbox

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"
)

func TestSubjectIsNew(t *testing.T) {
	t.Parallel()
	const before, since = 9, 10 // the position at a look; the event has sequence 10
	look := func(v filterView, filter string, delivered uint64) filterView {
		return v.after(strings.Fields(filter), delivered)
	}
	start := func(filter string, delivered uint64) filterView {
		return look(filterView{}.allAbandoned(), filter, delivered)
	}
	added := look(start("a", 0), "a b.x", since)
	for name, c := range map[string]struct {
		views []filterView
		want  bool
	}{
		"added since the last look":        {[]filterView{start("a", before)}, true},
		"added, and seen":                  {[]filterView{added}, true},
		"added by a wider subject":         {[]filterView{look(start("b.y", 0), "b.>", since)}, true},
		"there at the start":               {[]filterView{start("a b.*", 0)}, false},
		"there at the start, and widened":  {[]filterView{look(start("b.x", 0), "b.>", since)}, false},
		"there at the start, and narrowed": {[]filterView{look(start(">", 0), "a b.x", since)}, false},
		"removed before the start":         {[]filterView{start("a", since)}, false},
		"added and removed":                {[]filterView{look(added, "a", since)}, false},
		"removed, and added again":         {[]filterView{look(start("a b.x", 0), "a", before)}, true},
		"given up":                         {[]filterView{look(added.allAbandoned(), "a b.x", since)}, false},
		"given up, and added again":        {[]filterView{look(added.allAbandoned(), "a", before)}, true},
		"held, of one of two partitions":   {[]filterView{start("c", since), added}, true},
		"held, and removed from both":      {[]filterView{start("c", since), start("a", since)}, false},
	} {
		if got := isNew(&Message{Subject: "b.x", StreamSequence: 10}, c.views); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}

// Partition 0 has had b.x from the start, and partition 1 has got c.x since. An event waits by the filter of its own
// partition. The first one that runs out of attempts ends the wait of all.
func TestWhichEventsWaitForANewerReplica(t *testing.T) {
	t.Parallel()
	partition := func(name string, subjects ...string) *jetstream.ConsumerInfo {
		info := &jetstream.ConsumerInfo{Name: name, Config: jetstream.ConsumerConfig{FilterSubjects: subjects}}
		info.Delivered.Stream = 10
		return info
	}
	var u unhandled
	u.observe(partition("0", "b.x"))
	u.observe(partition("1", "a.x"))
	u.observe(partition("0", "b.x", "d.x"))
	u.observe(partition("1", "a.x", "b.x", "c.x"))
	for i, c := range []struct {
		subject           string
		from              *jetstream.ConsumerInfo // nil: inbox_held
		lastAttempt, want bool
	}{
		{"b.x", partition("0"), true, true},
		{"b.x", partition("1"), false, false},
		{"c.x", partition("0"), false, true},
		{"c.x", nil, false, false},
		{"d.x", partition("0"), false, false},
		{"c.x", partition("1"), true, true},
		{"c.x", nil, false, true},
		{"d.x", partition("0"), false, true},
	} {
		if got := u.hopeless(&Message{Subject: c.subject, StreamSequence: 1}, c.from, c.lastAttempt); got != c.want {
			t.Errorf("event %d, on %s, is hopeless: %t", i, c.subject, got)
		}
	}
}
