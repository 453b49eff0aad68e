package monitor

import (
	"fmt"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/stream"
)

// DefaultListen is the default address. A second relay on the same host finds it taken and waits for it.
const DefaultListen = "127.0.0.1:9464"

// How long a problem may last before relay reports that it is not ready, and how long a turn of its loop may take.
// Within these times a problem may end by itself, and an orchestrator should not act.
const (
	unreadyAfter = 5 * time.Second
	stalledAfter = 15 * time.Second
	hungAfter    = 30 * time.Second
	consumersFor = 10 * time.Minute // after so long an answer about the consumers is too old
)

// unready returns why relay is not ready, "" if it is. A standby is ready if it could take over.
func unready(s pump.Status, now time.Time) string { return judgeSelf(s, now).unready }

// heldBack names the standbys for which delivery has stopped. One that is merely slow shows in the lag.
func heldBack(s pump.Status, now time.Time) string {
	if s.HeldBackBy == "" || now.Sub(s.LastStored) < unreadyAfter {
		return ""
	}
	return "PostgreSQL holds events back for " + s.HeldBackBy + " (synchronized_standby_slots)"
}

// ready returns what a relay that is ready says. It names the consumers that stand still: they are no reason to replace
// the relay.
func (m *Monitor) ready() string {
	text := "ok"
	for _, f := range m.stuck() {
		text += "\n" + f.Text
	}
	return text
}

// stuck finds the consumers that stand still.
func (m *Monitor) stuck() finding.List {
	all, _ := m.consumers()
	return diagnosis.Facts{Stream: &stream.View{State: stream.State{Name: m.facts.Stream}, Consumers: all}}.Stalled()
}

// consumers returns those of recentView.
func (m *Monitor) consumers() (all []stream.Consumer, known bool) {
	view := m.recentView()
	if view == nil || view.Unknown != nil {
		return nil, false
	}
	return view.Consumers, true
}

// recentView returns the stream as NATS last reported it, and asks for the next answer without waiting for it. It is
// nil before the first answer, after an error, and when the answer is older than consumersFor.
func (m *Monitor) recentView() *stream.View {
	if m.stream == nil { // nothing is watched yet
		return nil
	}
	m.stream.wanted(0) // 0: without reading messages
	view, at, err := m.stream.last()
	if err != nil || m.now().Sub(at) > consumersFor {
		return nil
	}
	return view
}

func latest(times ...time.Time) (last time.Time) {
	for _, t := range times {
		if t.After(last) {
			last = t
		}
	}
	return last
}

// hung returns why the process should be restarted, "" if it should not. An unreachable server is no reason. turned is
// when the relay's main loop last began an iteration.
func hung(turned, now time.Time) string {
	if silent := now.Sub(turned); silent >= hungAfter {
		return fmt.Sprintf("the relay's loop has not turned for %s", silent.Round(time.Second))
	}
	return ""
}
