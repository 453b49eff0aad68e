package monitor

import (
	"fmt"
	"html/template"
	"slices"
	"strings"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/stream"
)

// pageView is the content of the page at one moment.
type pageView struct {
	Facts
	Now      time.Time
	Status   pump.Status
	Verdict  verdict
	Danger   danger
	Rates    WALRates
	Audit    *diagnosis.Summary
	Fix      string // of the present trouble, as the log gave it
	Failures []Failure
	Figures  []figure
	Path     []station
	Leader   string // the address of the leader's page; "" if this relay leads, or does not know it

	Live       *stream.View // the stream as NATS has just reported it; nil without a recent answer
	LiveAt     time.Time
	LiveError  string // why the page's own connection to NATS fails
	LiveFix    string
	Trouble    finding.List // beside the verdict
	LiveAdvice finding.List // about the stream's settings
	SlotAdvice finding.List // about the slot, the publication and the tables

	Style  template.CSS
	Script template.JS

	samples []sample
}

// figure is one number of the page and the series of its chart.
type figure struct {
	Title  string
	Series string // the sample's keys, the one that is drawn as a line first
	Unit   string // for the script: count, seconds
	Now    string
	Suffix string
	Help   string
}

// aboutView is the About of the finding that the page's own connection to NATS fails.
const aboutView = "stream_view"

// view gathers the content of the page. Its headline is the verdict on the relay itself, qualified by the faults of the
// servers, the danger to the slot, a failure of the page's own connection to NATS, and a recent rollback.
func (p *page) view(now time.Time) pageView {
	seen := p.overview(now)
	p.failures.markResolved(seen)
	s := seen.status
	v := pageView{
		Facts: p.facts, Now: now, Status: s, Audit: seen.Audit, Rates: seen.rates, Danger: seen.danger, Failures: p.failures.list(),
		Live: seen.Stream, LiveAt: seen.streamAt,
		Style: template.CSS(p.style), Script: template.JS(p.script), samples: p.history.all(),
	}
	v.Figures = figuresOf(s, v.samples, now)
	v.addFaults(seen)
	if s.WaitingFor != "" && !diagnosis.Stops(v.Trouble) {
		// The relay is paused, and no finding names the cause, whose fix would be more exact. So show the logged fix.
		v.Fix = fixSince(v.Failures, s.WaitingSince)
	}
	own := judgeSelf(s, now).unlessHung(p.relay.Turned(), now)
	v.Path = v.path(own, seen)

	objections := append(slices.Clone(v.Trouble), v.Danger.Finding)
	if seen.viewErr != nil {
		v.addLiveError(seen.viewErr)
		objections.Add(finding.Warn, aboutView, "", "", "") // only a marker: objectionOf supplies the headline's text
	}
	// A rollback is shown for a day, so it comes last, and hides no present fault from the headline.
	v.Verdict = own.with(append(diagnosis.Diagnose(objections), seen.rollback...), s.Leading())
	v.Trouble = append(v.Trouble, seen.rollback...)
	if s.State == pump.StateStandby && s.WaitingFor == "" {
		v.Leader = leaderPage(s.Slot, p.facts.Listen)
	}
	return v
}

// addLiveError shows why the page cannot look at the stream. It leaves out the fix while the relay is paused, because
// the headline then has the cause and its fix.
func (v *pageView) addLiveError(err error) {
	v.LiveError = human.OneLine(err.Error())
	if v.Status.WaitingFor == "" {
		v.LiveFix = finding.Fix(err)
	}
}

// addFaults sorts the faults of the servers into the page's three lists. Warnings about the catalog go to SlotAdvice,
// and warnings about the stream's settings to LiveAdvice. Everything else goes to Trouble, which is shown beside the
// verdict: failures, for example, and a stream near its limits.
func (v *pageView) addFaults(seen overview) {
	settings := seen.StreamFaults() // includes the findings about the limits
	limits := finding.List{}
	if seen.Stream != nil {
		limits = seen.Stream.JudgeLimits()
	}
	for _, f := range diagnosis.Diagnose(seen.Faults()) {
		switch mild := f.Level < finding.Fail; {
		case f.Code == finding.SlotUnreserved, f.Code == finding.EventsParked: // shown elsewhere on the page
		case f.Code == finding.SecondPrimary, f.Code == finding.StreamReplicaBehind: // incidents, unlike the advice below
			v.Trouble = append(v.Trouble, f)
		case mild && slices.Contains(seen.Catalog, f):
			v.SlotAdvice = append(v.SlotAdvice, f)
		case mild && slices.Contains(settings, f) && !slices.Contains(limits, f):
			v.LiveAdvice = append(v.LiveAdvice, f)
		default:
			v.addTroubleSharingFix(f)
		}
	}
}

// addTroubleSharingFix appends f to Trouble. If the finding before it has the same fix, that is shown once, below f.
func (v *pageView) addTroubleSharingFix(f finding.Finding) {
	if last := len(v.Trouble) - 1; last >= 0 && v.Trouble[last].Fix == f.Fix {
		v.Trouble[last].Fix = ""
	}
	v.Trouble = append(v.Trouble, f)
}

// fixSince returns the fix of the latest failure, unless that is older than a time.
func fixSince(failures []Failure, t time.Time) string {
	if len(failures) == 0 || failures[0].Last.Before(t) {
		return ""
	}
	return human.ValueOr(failures[0].Fix, "")
}

// yieldedStillPending reports whether the relay has given up the slot for want of NATS, and no other has delivered
// since.
func yieldedStillPending(s pump.Status) bool {
	if !waitsForNATS(s) || s.Yielded.Events == 0 || s.Slot == nil || s.Slot.ConfirmedFlushLSN == nil {
		return false
	}
	return !s.Slot.Active && *s.Slot.ConfirmedFlushLSN <= s.Yielded.LSN
}

// shownLag is the lag of a leader, or of the events that the relay has left in the slot.
func shownLag(s pump.Status, now time.Time) (time.Duration, bool) {
	if yieldedStillPending(s) {
		return max(0, now.Sub(s.Yielded.Oldest)), true
	}
	return s.Lag(now)
}

// figuresOf returns the page's four figures that have a chart: rate, lag, latency and pending events. The method path
// relies on the rate coming first.
func figuresOf(s pump.Status, samples []sample, now time.Time) []figure {
	rate, latency := recentRateAndLatency(samples)
	lagText := human.Unknown
	if lag, known := shownLag(s, now); known {
		lagText = human.ShortSpan(lag.Seconds())
	}
	events, eventsSuffix := pendingFigure(s)
	return []figure{
		{
			Title: "Rate", Series: "events_per_second", Unit: "count", Now: rate, Suffix: "events/s",
			Help: "Events stored in the stream, each second.",
		},
		{
			Title: "Lag", Series: "lag_seconds", Unit: "seconds", Now: lagText,
			Help: "Age of the oldest pending event; 0 when none is pending.",
		},
		{
			Title: "Latency", Series: "latency_mean_seconds latency_max_seconds", Unit: "seconds", Now: latency,
			Help: "From commit to stored: mean, and the slowest as a thin line.",
		},
		{
			Title: "Pending", Series: "events", Unit: "count", Now: events, Suffix: eventsSuffix,
			Help: "Events that relay has read and not yet stored. PostgreSQL may have more.",
		},
	}
}

// recentRateAndLatency returns the newest known values in the samples of the last minute; samples has the oldest first.
func recentRateAndLatency(samples []sample) (rate, latency string) {
	rate = human.Unknown
	latency = human.Unknown
	const recent = 12 // samples: a minute
	for _, one := range samples[max(0, len(samples)-recent):] {
		if one.Rate != nil {
			rate = human.PerSecond(*one.Rate)
		}
		if one.LatencyMean != nil {
			latency = human.ShortSpan(*one.LatencyMean)
		}
	}
	return rate, latency
}

// pendingFigure returns the number of pending events for the page, and the words that follow it.
func pendingFigure(s pump.Status) (number, suffix string) {
	suffix = "events"
	if s.Events == 1 {
		suffix = "event"
	}
	switch {
	case s.Leading():
		return human.Count(uint64(s.Events)), suffix
	case yieldedStillPending(s): // it has given up the slot for want of NATS, and its events still wait
		return human.Count(uint64(s.Yielded.Events)), "or more"
	}
	return human.Unknown, suffix // a standby reads none
}

// LostIn returns how long the slot is safe if nothing is confirmed from now on.
func (v pageView) LostIn() string {
	s := v.Status.Slot
	switch {
	case s != nil && s.Lost(): // first, because PostgreSQL has cleared its restart_lsn
		return "invalidated"
	case s == nil || s.RetainedBytes == nil:
		return "unknown"
	case s.SafeWALBytes == nil:
		return "until the disk is full"
	case v.Rates.Written == nil:
		return "unknown"
	case v.Danger.LostIn == nil:
		return "no WAL is written"
	}
	return human.Span(human.LongTime(*v.Danger.LostIn))
}

// Used returns how much of the permitted WAL the slot holds, in whole percent.
func (v pageView) Used() string {
	if v.Danger.UsedPart == nil {
		return ""
	}
	return fmt.Sprintf("%.0f", *v.Danger.UsedPart*100)
}

// BarWidth returns the same for the drawing, from 0 to 200.
func (v pageView) BarWidth() string {
	return fmt.Sprintf("%.1f", human.ValueOr(v.Danger.UsedPart, 0)*200)
}

// WALRate returns how much WAL the server writes.
func (v pageView) WALRate() string {
	if v.Rates.Written == nil {
		return "unknown"
	}
	return human.Size(int64(*v.Rates.Written)) + "/s"
}

// Most returns how many events the page shows.
func (v pageView) Most() int { return newestMessages }

// Title returns the title for the browser's tab.
func (v pageView) Title() string { return strings.TrimSuffix(v.Verdict.Text, ".") + " · " + v.Slot }
