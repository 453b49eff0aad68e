package careless

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// fate is what has become of an event.
type fate string

const (
	refused     fate = "refused"
	effective   fate = "one effect"
	dead        fate = "dead letter"
	held        fate = "held"
	beforeStart fate = "before the start"
	lost        fate = "reported as lost"
	unaccounted fate = "unaccounted"
)

// trial compares the record with the service's database and with the verdict of verify. It does no I/O.
type trial struct {
	service settings
	events  []*event
	seen    observation
	verdict verdict
	faults  []string
}

// judge returns the fate of each event, and everything that is wrong. The service must be stopped.
func judge(service settings, events []*event, seen observation, v verdict) (fates []fate, faults []string) {
	t := &trial{service: service, events: events, seen: seen, verdict: v}
	for _, e := range events {
		f := t.fateOf(e)
		fates = append(fates, f)
		t.checkExcuse(e, f)
		t.checkEffects(e)
		t.checkContents(e, "effect", seen.effects[e.id])
		t.checkContents(e, "dead letter", seen.dead[e.id])
		t.checkContents(e, "held copy", seen.held[e.id])
	}
	t.checkStrangers()
	t.checkVerdict(fates)
	return fates, t.faults
}

func (t *trial) blame(format string, args ...any) {
	t.faults = append(t.faults, fmt.Sprintf(format, args...))
}

func (t *trial) fateOf(e *event) fate {
	switch {
	case !e.committed:
		return refused
	case len(t.seen.dead[e.id]) > 0:
		return dead
	case len(t.seen.effects[e.id]) > 0:
		return effective
	case len(t.seen.held[e.id]) > 0:
		return held
	case slices.Contains(t.verdict.Examples["lost"], e.id):
		return lost
	case e.beforeStart && t.service.start != startAll:
		return beforeStart
	}
	return unaccounted
}

// checkExcuse asks the record whether an event may have its fate.
func (t *trial) checkExcuse(e *event, f fate) {
	switch {
	case f == unaccounted:
		t.blame("%v has no effect, and nothing accounts for it", e)
	case f == dead && !slices.Contains(deadly, e.mistake):
		t.blame("%v has a dead letter that it does not deserve", e)
	case f == dead && e.mistake.commits() != e.committedAndFailed.Load():
		t.blame("%v has a dead letter, although its handler has never reached its mistake", e)
	case f == dead && e.mistake.commits() != strings.Contains(t.seen.dead[e.id][0].reason, "a retry may repeat"):
		t.blame("the dead letter of %v misleads about a retry: %s", e, t.seen.dead[e.id][0].reason)
	case f != dead && e.committedAndFailed.Load():
		t.blame("%v has no dead letter, although its handler has committed and then failed", e)
	case f == held && (!t.service.hold || !t.seen.behindDeadLetter(e, t.events)):
		t.blame("%v is held, but not behind a dead letter", e)
	case f == lost && !e.mayBeSkipped:
		t.blame("%v is lost, although the operator has not skipped it", e)
	}
}

func (t *trial) checkEffects(e *event) {
	effects := len(t.seen.effects[e.id])
	reached := effects+len(t.seen.dead[e.id])+len(t.seen.held[e.id]) > 0
	unwanted := e.beforeStart && t.service.start != startAll && t.service.start != startLast
	switch {
	case effects > 1:
		t.blame("%v has %d effects", e, effects)
	case reached && !e.committed:
		t.blame("%v has reached the service, although its insert has failed", e)
	case reached && unwanted:
		t.blame("%v has reached the service, although it is from before the start", e)
	case effects > 0 && slices.Contains(deadly, e.mistake) && e.mistake != commitLast:
		t.blame("%v has an effect that its handler has never committed", e)
	}
}

func (t *trial) checkContents(e *event, what string, all []content) {
	payload := e.body
	if t.service.headersOnly {
		payload = nil
	}
	headers := map[string][]string{}
	for name, value := range e.headers {
		if name == "Status" && len(e.body) == 0 { // as the reference says
			name = "status"
		}
		headers[name] = []string{value}
	}
	for _, c := range all {
		if !bytes.Equal(c.payload, payload) {
			t.blame("the %s of %v has the payload %q", what, e, c.payload)
		}
		own := maps.Clone(c.headers)
		maps.DeleteFunc(own, func(name string, _ []string) bool {
			return strings.HasPrefix(name, "Nats-") || strings.HasPrefix(name, "Relay-")
		})
		if !maps.EqualFunc(own, headers, slices.Equal) {
			t.blame("the %s of %v has the headers %v", what, e, own)
		}
	}
}

// checkStrangers looks for rows of events that the application has not written.
func (t *trial) checkStrangers() {
	for _, table := range []map[string][]content{t.seen.effects, t.seen.dead, t.seen.held} {
		for id := range table {
			if !slices.ContainsFunc(t.events, func(e *event) bool { return e.id == id }) {
				t.blame("the service has a row of the unknown event %q", id)
			}
		}
	}
}

// checkVerdict demands that verify counts what has no effect, and raises no false alarm.
func (t *trial) checkVerdict(fates []fate) {
	want := map[fate]int{}
	early := 0
	for i, e := range t.events {
		// With "last", verify cannot know which of the earlier events the consumer was given.
		if e.committed && e.beforeStart && t.service.start != startAll {
			early++
			continue
		}
		want[fates[i]]++
	}
	v := t.verdict
	if v.BeforeStart != early {
		t.blame("verify counts %d events before the start, want %d", v.BeforeStart, early)
	}
	for state, f := range map[string]fate{"handled": effective, "dead": dead, "waiting": held, "lost": lost} {
		if v.Counts[state] != want[f] {
			t.blame("verify counts %d events as %s, want %d", v.Counts[state], state, want[f])
		}
	}
	if alarm := v.exitCode != 0; alarm != (want[lost] > 0) {
		t.blame("verify exits with %d, and %d events are lost", v.exitCode, want[lost])
	}
	t.faults = append(t.faults, judgeMissing(nil, 1, v)...)
}

// judgeMissing demands that verify names exactly the missing ones of the service's JetStream consumers.
func judgeMissing(missing []string, consumers int, v verdict) (faults []string) {
	gone := len(missing) == consumers
	if v.gone != gone {
		faults = append(faults, fmt.Sprintf("verify names the service as gone: %t, with the missing consumers %q", v.gone, missing))
	}
	if !gone && !slices.Equal(slices.Sorted(slices.Values(v.MissingPartitions)), missing) {
		faults = append(faults, fmt.Sprintf("verify names the missing partitions %q, want %q", v.MissingPartitions, missing))
	}
	return faults
}
