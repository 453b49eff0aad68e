package deploy

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const (
	promisedMinutes = 20

	// The default pauses between an event's 20 attempts add up to at most 12.85 minutes. Whatever more the event needs to
	// become a dead letter is the duration of its attempts, which the promise adds.
	mostPauseMinutes = 12.85
)

// These begin rows of docs/reference/alerts.md.
const (
	consumerIsGone       = "The consumer does not exist"
	filterMisses         = "The consumer's filter matches nothing"
	deliveriesUsedUp     = "The message was terminated, or has used up the consumer's `MaxDeliver`"
	startsWithoutHistory = "A consumer starts without history"
)

// round is the record of test/chaos --consumers --lasting, whose type lastingRecord explains the fields.
type round struct {
	Fault struct {
		Handler, Consumer                string
		Stopped, Refused, NoRelay        bool
		Hold, Partitions, Quiet, Cluster bool
	}
	Scrapes []map[string]string
	Events  []event
}

type event struct {
	Service      string
	Committed    float64
	Effect, Dead *float64
	Held         bool
}

// alert is a rule that fires at a minute. service is empty if the alert names no consumer.
type alert struct {
	minute        int
	name, service string
}

func (r round) lastMinute() int { return (len(r.Scrapes) - 1) / 2 }

// series returns the scrapes in the notation for tests.
func (r round) series(t *testing.T) (all []string) {
	t.Helper()
	names := map[string]string{}
	for _, scrape := range r.Scrapes {
		maps.Copy(names, scrape)
	}
	for name := range names {
		words := []string{name}
		for _, scrape := range r.Scrapes {
			words = append(words, notation(t, name, scrape[name]))
		}
		all = append(all, strings.Join(words, " "))
	}
	return all
}

// notation returns a scraped value as a word of a series. A point in time counts from the first scrape.
func notation(t *testing.T, name, value string) string {
	t.Helper()
	if value == "" {
		return "stale"
	}
	if !strings.Contains(name, "_timestamp_seconds{") {
		return value
	}
	seconds, err := strconv.ParseFloat(value, 64)
	if err != nil {
		t.Fatal(err)
	}
	return strconv.FormatFloat(float64(start().Unix())+seconds, 'f', -1, 64)
}

// alerts evaluates the rules of relay and of the inbox's tables, unchanged.
func (r round) alerts(t *testing.T) (all []alert) {
	t.Helper()
	ask := prometheus(t, r.series(t))
	for _, rule := range load(t, rulesFile, inboxRulesFile) {
		for minute, samples := range firing(t, rule, ask, 0, r.lastMinute()) {
			for _, sample := range samples {
				service, _, _ := strings.Cut(sample.Metric.Get("consumer"), "-") // a partition's number follows
				all = append(all, alert{minute, rule.Alert, service})
			}
		}
	}
	slices.SortStableFunc(all, func(a, b alert) int { return a.minute - b.minute })
	return all
}

func without(alerts []alert, name string) []alert {
	return slices.DeleteFunc(slices.Clone(alerts), func(a alert) bool { return a.name == name })
}

// firstMinutes says when each alert has begun.
func firstMinutes(alerts []alert) string {
	var texts []string
	seen := map[string]bool{}
	for _, a := range alerts {
		if name := strings.TrimSpace(a.name + " " + a.service); !seen[name] {
			seen[name] = true
			texts = append(texts, fmt.Sprintf("%s at minute %d", name, a.minute))
		}
	}
	return "[" + strings.Join(texts, ", ") + "]"
}

// waitedUntil returns the minute of the event's effect, or infinity.
func (e event) waitedUntil() float64 {
	if e.Effect == nil {
		return math.Inf(1)
	}
	return *e.Effect
}

// overdue reports whether the promise demands an alert for the event at a minute.
func (e event) overdue(minute int) bool {
	due := e.Committed + promisedMinutes
	if e.Dead != nil {
		due = max(due, *e.Dead-mostPauseMinutes+promisedMinutes)
	}
	return due <= float64(minute) && float64(minute) < e.waitedUntil()
}

// blindSpot returns the state in the reference's list that hides an event, or "". A change to a JetStream consumer hides
// nothing that is in the inbox's tables.
func (r round) blindSpot(e event) string {
	if e.Service != "faulty" || e.Held || e.Dead != nil {
		return ""
	}
	// A stopped service has got no event but the first, and that one only if its handler had to fail or hang.
	gotOnlyEvent := r.Fault.Quiet && (strings.Contains(r.Fault.Handler, "fails") || r.Fault.Handler == "hangs")
	delivered := !r.Fault.Stopped || gotOnlyEvent
	switch {
	case r.Fault.Consumer == "deleted":
		return consumerIsGone
	case r.Fault.Consumer == "filter":
		return filterMisses
	case r.Fault.Consumer == "max deliver" && delivered:
		return deliveriesUsedUp
	}
	return ""
}

// leadsTo reports whether an alert makes an operator look for a late event of a service. One that names no consumer must
// be about consumers or about delivery.
func (a alert) leadsTo(service string) bool {
	general := []string{"RelayConsumerStuck", "RelayConsumersUnknown", "RelayNoLeader", "RelayStalled", "RelayLag"}
	return a.service == service || slices.Contains(general, a.name)
}

// silences returns a line for each minute at which an event is overdue and no alert fires for its service, and the blind
// spot that has excused others. An alert must last, or one that a hiccup of the machine has caused would hide a silence.
func (r round) silences(alerts []alert) (lines []string, excuse string) {
	for minute := range r.lastMinute() + 1 {
		for _, e := range r.Events {
			covers := func(a alert) bool { return a.minute == minute && a.leadsTo(e.Service) }
			if !e.overdue(minute) || slices.ContainsFunc(alerts, covers) {
				continue
			}
			if spot := r.blindSpot(e); spot != "" {
				excuse = spot
				continue
			}
			lines = append(lines, fmt.Sprintf("at minute %d nothing fires, and an event of minute %.1f has no effect in %s (held: %t, dead: %t)",
				minute, e.Committed, e.Service, e.Held, e.Dead != nil))
			break
		}
	}
	return lines, excuse
}

// falseAlarms returns a line for each alert about a late event or an unknown consumer that the record does not bear out.
func (r round) falseAlarms(alerts []alert) (lines []string) {
	for _, a := range alerts {
		if !r.bearsOut(a) {
			lines = append(lines, fmt.Sprintf("at minute %d, %s fires for %q without a reason", a.minute, a.name, a.service))
		}
	}
	return lines
}

func (r round) bearsOut(a alert) bool {
	aboutLateEvent := a.name == "RelayConsumerLate" || a.name == "InboxHeldEvents"
	switch {
	case a.name == "RelayConsumersUnknown":
		return r.Fault.Refused
	case !aboutLateEvent: // a released rule may report an election or a deployment, which last long in a round's time
		return true
	case a.service == "newcomer": // see startsWithoutHistory
		return a.minute < r.lastMinute() && r.hasWaited(a, 0.5)
	case a.service != "faulty" || r.healthy():
		return false
	}
	// A consumer that is killed or paused between an effect and its ack keeps that message waiting.
	withholdsAcks := r.Fault.Stopped || r.Fault.Consumer != ""
	return withholdsAcks || r.hasWaited(a, 9)
}

func (r round) healthy() bool {
	f := r.Fault
	return f.Handler == "" && f.Consumer == "" && !f.Stopped && !f.Refused && !f.NoRelay
}

// hasWaited reports whether an event of the alert's service had waited for so many minutes shortly before the alert.
// "Shortly" allows for the age of a scrape, and for the two minutes for which a rule remembers a value.
func (r round) hasWaited(a alert, minutes float64) bool {
	const shortly = 4
	return slices.ContainsFunc(r.Events, func(e event) bool {
		until := min(e.waitedUntil(), float64(a.minute))
		return e.Service == a.service && until-e.Committed >= minutes && until >= float64(a.minute-shortly)
	})
}

// The rounds show that the judge finds a silence. This shows that it finds a false alarm.
func TestJudgeFindsFalseAlarms(t *testing.T) {
	t.Parallel()
	r := round{Scrapes: make([]map[string]string, 55), Events: []event{
		{Service: "faulty", Committed: 1, Effect: new(11.0)},
		{Service: "faulty", Committed: 18, Effect: new(20.0)},
		{Service: "healthy"},
		{Service: "newcomer", Committed: 15},
	}}
	r.Fault.Handler = "fails"
	for a, justified := range map[alert]bool{
		{12, "RelayConsumerLate", "faulty"}:   true,
		{5, "RelayConsumerLate", "faulty"}:    false,
		{20, "InboxHeldEvents", "faulty"}:     false,
		{20, "RelayConsumerLate", "healthy"}:  false,
		{20, "InboxHeldEvents", "healthy"}:    false,
		{17, "RelayConsumerLate", "newcomer"}: true,
		{27, "RelayConsumerLate", "newcomer"}: false,
		{20, "RelayConsumersUnknown", ""}:     false,
	} {
		if got := r.falseAlarms([]alert{a}); (len(got) == 0) != justified {
			t.Errorf("%+v: %q", a, got)
		}
	}
}

func TestJudgeTakesNoUnrelatedAlertForAnAnswer(t *testing.T) {
	t.Parallel()
	r := round{Scrapes: make([]map[string]string, 2*promisedMinutes+1), Events: []event{{Service: "faulty"}}}
	for a, answers := range map[alert]bool{
		{promisedMinutes, "RelayConsumerLate", "faulty"}:     true,
		{promisedMinutes, "RelayNoLeader", ""}:               true,
		{promisedMinutes - 1, "RelayConsumerLate", "faulty"}: false,
		{promisedMinutes, "RelayConsumerLate", "healthy"}:    false,
		{promisedMinutes, "RelayStreamFills", ""}:            false,
	} {
		if got, _ := r.silences([]alert{a}); (len(got) == 0) != answers {
			t.Errorf("%+v: %q", a, got)
		}
	}
}
