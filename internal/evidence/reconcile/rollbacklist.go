package reconcile

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/stream"
)

// This file finds the relay tail command that lists a rollback's events. An operator undoes effects by that list, so
// it counts as exact only after a reading of the same messages has shown that.

// mostNamed bounds the ids in a line of the log.
const mostNamed = 100

// lostEvents collects the stream sequences of rolled-back events, in any order.
type lostEvents struct {
	count  uint64
	lowest []uint64 // ascending; at most mostNamed
	last   uint64
	// reissued counts further events that a repair has found rolled back, although new rows have taken their ids.
	reissued uint64
}

func (l *lostEvents) add(sequence uint64) {
	l.count++
	l.last = max(l.last, sequence)
	at, _ := slices.BinarySearch(l.lowest, sequence)
	l.lowest = slices.Insert(l.lowest, at, sequence)
	l.lowest = l.lowest[:min(len(l.lowest), mostNamed)]
}

// listFacts decide which filter the command gets, and whether its list is exact.
type listFacts struct {
	events uint64 // that were found rolled back
	// The stream's messages from the first to the last of those events: all of them, and those on the slot's subjects.
	all, onSubjects messageCounts
	reissued        bool // further messages that may be rolled back, although a row has their id
	holes           bool // messages have left the stream without a receipt
}

// messageCounts counts the slot's messages, and those of other publishers.
type messageCounts struct{ own, foreign uint64 }

func (c *messageCounts) add(own bool) {
	if own {
		c.own++
	} else {
		c.foreign++
	}
}

// filters reports whether the command may be limited to the slot's subjects. That would hide events if the stream
// transforms subjects, or if the template has changed since.
func (f listFacts) filters() bool { return f.onSubjects.own == f.all.own }

// inexact returns how the command's list can differ from the rolled-back events, "" if it cannot.
func (f listFacts) inexact() string {
	listed := f.all
	if f.filters() {
		listed = f.onSubjects
	}
	var reasons []string
	if listed.foreign > 0 {
		reasons = append(reasons, "it includes "+human.Plural(int(listed.foreign), "message", "messages")+" of other publishers")
	}
	if listed.own > f.events {
		others := human.Plural(int(listed.own-f.events), "event", "events")
		reasons = append(reasons, "it includes "+others+" of this slot outside this rollback")
	}
	if listed.own < f.events || f.holes {
		reasons = append(reasons, "it omits any rolled-back event whose message has left the stream")
	}
	if f.reissued {
		reasons = append(reasons, "it can omit rolled-back events whose ids new rows have taken")
	}
	return strings.Join(reasons, "; ")
}

// describeRollback reads the messages that the command will list. It returns the rollback without its time, and the ids
// of its first events.
func (c *Comparison) describeRollback(ctx context.Context, lost lostEvents) (r ledger.Rollback, ids []string, err error) {
	r = ledger.Rollback{
		Events: lost.count + lost.reissued, Stream: c.Stream, StreamID: c.streamID(), First: lost.lowest[0], Last: lost.last,
	}
	subjects, _ := stream.Pattern(c.Subject.String()) // "", which covers no subject, if the template begins with a column
	facts := listFacts{events: lost.count, holes: holeMayBeRolledBack(c.lastHole, r.First, c.accounted)}
	err = c.Reader().Scan(ctx, r.First, r.Last, func(m stream.Message) bool {
		// The slot of an unrelated cluster can have the same name, but then has another prefix.
		own := c.ofLineage(&m) || m.Of(c.Slot.Slot) && strings.HasPrefix(m.Subject, c.Subject.Prefix())
		facts.all.add(own)
		if stream.Covered([]string{subjects}, m.Subject) {
			facts.onSubjects.add(own)
		}
		if _, named := slices.BinarySearch(lost.lowest, m.Sequence); named {
			ids = append(ids, m.EventID)
		}
		c.Progress.Count("reading the rolled-back events", m.Sequence-r.First, r.Last+1-r.First)
		return true
	})
	if err != nil {
		return r, nil, fmt.Errorf("read the rolled-back events: %w", err)
	}
	inDoubt, err := c.countReissued(ctx)
	if err != nil {
		return r, nil, err
	}
	facts.reissued = lost.reissued+inDoubt > 0
	if facts.filters() {
		r.Subjects = subjects
	}
	r.Inexact = facts.inexact()
	return r, ids, nil
}

// holeMayBeRolledBack reports whether the last hole, 0 if there is none, can have been a rolled-back event like the one
// at first. It cannot if this database's ledger accounts for a sequence between the two.
func holeMayBeRolledBack(lastHole, first uint64, accounted ledger.Ranges) bool {
	between := func(r ledger.Range) bool { return lastHole < r.Last && r.Last < first }
	return lastHole != 0 && !slices.ContainsFunc(accounted, between)
}

// countReissued counts the slot's messages without a receipt whose row may be a later one with the same id.
func (c *Comparison) countReissued(ctx context.Context) (n uint64, err error) {
	err = c.join(ctx, func(g group) error {
		for i := range g.proofs {
			p := &g.proofs[i]
			if p.Source != verdict.Message || !p.own || c.needsNoReceipt(p.Sequence) {
				continue
			}
			if t := c.transactionOf(&g, p); t.HasRow && !t.RandomID && t.Doubtful() {
				n++
			}
		}
		return nil
	})
	return n, err
}

// listCommand returns the command that lists a rollback's events. It names slot and stream itself, because tail does
// not read the stored set-up.
func listCommand(r ledger.Rollback, slot string) string {
	if r.First == 0 { // only the count is known
		return "relay verify --json"
	}
	flags := []human.Flag{
		{Name: "slot", Value: slot},
		{Name: "stream", Value: r.Stream},
		{Name: "since", Value: strconv.FormatUint(r.First, 10)},
		{Name: "until", Value: strconv.FormatUint(r.Last, 10)},
	}
	if r.Subjects != "" {
		flags = append(flags, human.Flag{Name: "subject-filter", Value: r.Subjects})
	}
	return "relay tail" + human.Arguments(flags...) + " --json"
}

// listNote says whether listCommand is exact.
func listNote(r ledger.Rollback) string {
	switch {
	case r.First == 0:
		return "the command names up to 100 of them"
	case r.Inexact != "":
		return "the command's list is not exact: " + r.Inexact
	}
	return "the command lists exactly those"
}
