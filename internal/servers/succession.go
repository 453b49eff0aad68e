package servers

import (
	"cmp"
	"fmt"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/slot"
)

// This file decides, without I/O, what it means that several hosts of the database URL are writable.

// hostFacts is what an inspection has shown of a host that is not in recovery.
type hostFacts struct {
	system  string // empty if the role cannot read it
	started time.Time
	// Timelines have eight hexadecimal digits, so they compare as text. Aurora has none.
	timeline string
	ledOn    string // the last timeline on which a relay has led the slot, or has created it
	active   bool   // the slot is held
	readOnly bool   // by default, which may be a setting of this role only

	from, to time.Time // by this process's clock: the time through which it was seen as this primary
}

// factsOf returns the facts in a host's answer that tell which of two primaries is the later one. from and to are when
// the question began and ended.
func factsOf(h Host, cfg slot.Config, from, to time.Time) hostFacts {
	state := h.State
	begin, _ := state.Begin(cfg)
	s := hostFacts{
		system: state.SystemID, started: state.Started, timeline: state.Timeline, active: state.Slot != nil && state.Slot.Active,
		readOnly: !h.Writable, from: from, to: to,
	}
	// ledOn is the last timeline on which a relay has led or created the slot, by the slot's record. A record that a
	// dump has brought from another cluster says nothing about this cluster's timelines.
	if cmp.Or(begin.Identity.System, state.SystemID) == state.SystemID {
		s.ledOn = cmp.Or(begin.Promotion.Timeline, begin.Timeline)
	}
	return s
}

// ofPrimary reports whether there are any facts: they are zero for a standby, and for a host that has never answered.
func (s hostFacts) ofPrimary() bool { return !s.to.IsZero() }

// sameServer tells two addresses of one server from two servers.
func (s hostFacts) sameServer(other hostFacts) bool {
	return s.system == other.system && s.timeline == other.timeline && s.started.Equal(other.started)
}

// supersedes reports whether delivery has moved from the other host to this one. A later timeline alone does not show
// that: a standby can be promoted by mistake while the application stays.
func (s hostFacts) supersedes(other hostFacts) bool {
	sameCluster := s.system != "" && s.system == other.system
	ledLater := other.timeline != "" && s.ledOn > other.timeline
	retired := s.readOnly && !other.readOnly
	return sameCluster && ledLater && !retired
}

// writableBeside reports whether two servers were writable at the same time. In a switchover they follow each other.
func (s hostFacts) writableBeside(other hostFacts) bool {
	return !s.sameServer(other) && !s.to.Before(other.from) && !other.to.Before(s.from)
}

// RetireFix is the fix for two writable hosts. It names neither, because relay cannot see where the application writes.
const RetireFix = "stop the host that the application does not use, or rebuild it as a standby"

// formerPrimary is why no connection goes to a host.
func formerPrimary(successor address) error {
	return &finding.Error{
		Code: finding.SecondPrimary,
		Text: fmt.Sprintf("it is a former primary, since a relay has led on a later timeline on %s "+
			"(if that host is gone for good, restart relay)", successor),
	}
}

// judgeWritableHosts warns of each pair of hosts that are writable at once.
func judgeWritableHosts(hosts []*surveyed) (l finding.List) {
	for i, a := range hosts {
		for _, b := range hosts[i+1:] {
			if a.writable() && b.writable() && a.seen.writableBeside(b.seen) {
				l.Add(finding.Warn, "hosts", finding.SecondPrimary, RetireFix, "%s", describeWritable(a, b))
			}
		}
	}
	return l
}

// describeWritable says what it means that two hosts are writable. If delivery has moved from one to the other, it
// names the former primary last.
func describeWritable(a, b *surveyed) string {
	const moved = "%s and %s are both writable: %[2]s is a former primary, whose events relay does not deliver"
	switch {
	case b.seen.supersedes(a.seen):
		return fmt.Sprintf(moved, b, a)
	case a.seen.supersedes(b.seen):
		return fmt.Sprintf(moved, a, b)
	}
	return fmt.Sprintf("%s and %s are both writable: relay delivers the events of only one", a, b)
}
