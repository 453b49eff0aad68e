package monitor

import (
	"cmp"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/sqlfix"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/slot"
)

// verdict is the sentence on top of the page. It contains no figure that changes all the time, so that a screen reader
// reads it once.
type verdict struct {
	Level  finding.Level `json:"level"`  // ok, unknown, warn, behind or fail
	Text   string        `json:"text"`   // for example "Paused"
	Since  *time.Time    `json:"since"`  // when that began
	Reason string        `json:"reason"` // for example "stream OUTBOX is full"; may be empty
	Detail string        `json:"detail"` // what is pending, or what comes next

	unready string // why the relay is not ready; empty if it is
}

// behindAfter is the lag at which the page calls a delivering relay behind.
const behindAfter = 10 * time.Second

// judgeSelf returns the verdict on a relay's own state: the headline of the page, and why the readiness probe fails, if
// it does. What makes a relay unready comes first, so that a series of short pauses cannot hide a stall.
func judgeSelf(s pump.Status, now time.Time) verdict {
	if v, found := judgeUnready(s, now); found {
		return v
	}
	return judgeReady(s, now)
}

// judgeUnready returns the verdict for the first reason why a relay is not ready, if there is one. WaitingFor is the
// fault that keeps the relay from working, and Untried means that it has not yet found out whether it could lead.
func judgeUnready(s pump.Status, now time.Time) (v verdict, found bool) {
	since := func(t time.Time) time.Duration { return now.Sub(t).Round(time.Second) }
	// A stall counts from the last stored event, but not from before the oldest pending event or the present state.
	quietSince := latest(s.LastStored, s.Oldest, s.Since)
	switch {
	case s.State == pump.StateStopped || s.State == pump.StateDraining:
		return stopping(s, now).notReady("the relay is stopping"), true
	case s.Untried && s.WaitingFor == "":
		v = verdict{Level: finding.Warn, Text: "Starting", Since: &s.Since, Detail: "It checks PostgreSQL and NATS."}
		return v.notReady("starting: PostgreSQL and NATS were not checked yet"), true
	case s.WaitingFor != "" && (s.Untried || now.Sub(s.WaitingSince) >= unreadyAfter):
		// A fault is tolerated for unreadyAfter, but not in a relay that was never able to lead: if that were ready,
		// an orchestrator would end a good relay in its favour.
		return paused(s, now).notReady(fmt.Sprintf("waiting for %s: %s", since(s.WaitingSince), s.WaitingFor)), true
	case s.State == pump.StateResuming && now.Sub(s.Since) >= unreadyAfter:
		return resuming(s).notReady(fmt.Sprintf("has been reading the stream back for %s", since(s.Since))), true
	case heldBack(s, now) != "":
		return verdict{
			Level: finding.Fail, Text: "Held back", Since: &s.UnreadSince, Reason: heldBack(s, now),
			Detail: "Restore the standby, or remove its slot from the setting.",
		}.notReady(heldBack(s, now)), true
	case s.Events > 0 && now.Sub(quietSince) >= stalledAfter:
		return verdict{
			Level: finding.Fail, Text: "Stalled", Since: &quietSince,
			Reason: cmp.Or(s.WaitingFor, "events are pending and nothing is stored"),
			Detail: pending(s, now),
		}.notReady(fmt.Sprintf("%d events are pending, and nothing was stored for %s", s.Events, since(quietSince))), true
	}
	return verdict{}, false
}

// judgeReady returns the verdict on a relay that is ready; the first case that applies decides. UnreadSince is set once
// flushed WAL has stayed unread from one check to the next.
func judgeReady(s pump.Status, now time.Time) verdict {
	lag, lagKnown := s.Lag(now)
	switch {
	case s.WaitingFor != "":
		return paused(s, now)
	case !s.DecodingSince.IsZero():
		return verdict{
			Level: finding.Warn, Text: "PostgreSQL is decoding", Since: &s.DecodingSince,
			Detail: "Its walsender holds the slot and sends nothing, as during a large transaction. New events wait in the WAL.",
		}
	case s.State == pump.StateStandby:
		return verdict{Text: "Standing by", Detail: standsBy(s.Slot)}
	case s.State == pump.StateResuming:
		return resuming(s)
	case lagKnown && lag >= behindAfter:
		return verdict{Level: finding.Warn, Text: "Delivering, but behind.", Detail: pending(s, now)}
	case s.Events > 0, !s.UnreadSince.IsZero():
		return verdict{Text: "Delivering.", Detail: pending(s, now)}
	case !lagKnown:
		return verdict{Text: "Delivering.", Detail: "PostgreSQL has not reported yet that it has nothing more to send."}
	}
	return verdict{Text: "Delivering. Nothing is pending."}
}

func (v verdict) notReady(why string) verdict {
	v.unready = why
	return v
}

// stopping is the verdict on a relay that has stopped, or that drains its pending events.
func stopping(s pump.Status, now time.Time) verdict {
	switch {
	case s.State == pump.StateStopped:
		return verdict{Level: finding.Fail, Text: "Stopped", Since: &s.Since, Detail: "The last lines of the log say why."}
	case s.WaitingFor != "":
		return verdict{
			Level: finding.Fail, Text: "Stopping", Since: &s.Since, Reason: s.WaitingFor,
			Detail: pending(s, now) + " The next relay sends what is not stored in time.",
		}
	}
	return verdict{Level: finding.Warn, Text: "Stopping", Since: &s.Since, Detail: "It stores the pending events and reads no more."}
}

// paused is the verdict on a relay that waits for a fault to end: a warning at first, a failure after unreadyAfter.
func paused(s pump.Status, now time.Time) verdict {
	v := verdict{
		Level: finding.Warn, Text: "Paused", Since: &s.WaitingSince, Reason: s.WaitingFor,
		Detail: pending(s, now) + " relay keeps retrying; PostgreSQL keeps new events meanwhile.",
	}
	if s.State == pump.StateStandby {
		v.Text = "Not relaying"
		v.Detail = "relay keeps retrying. PostgreSQL keeps the events meanwhile."
	}
	if now.Sub(s.WaitingSince) >= unreadyAfter {
		v.Level = finding.Fail
	}
	return v
}

func resuming(s pump.Status) verdict {
	return verdict{
		Level: finding.Warn, Text: "Starting", Since: &s.Since, Reason: s.WaitingFor,
		Detail: "It reads the end of the stream back, then it delivers.",
	}
}

// unlessHung replaces the verdict of a relay whose loop is blocked, since its status is out of date. turned is when
// that loop last began an iteration.
func (v verdict) unlessHung(turned, now time.Time) verdict {
	if hung(turned, now) == "" {
		return v
	}
	return verdict{
		Level: finding.Fail, Text: "Unresponsive", Since: &turned, Reason: "the main loop is blocked",
		Detail: "Restart relay: no event is lost by that.",
	}
}

// with returns the verdict qualified by the servers' faults, so that no good headline stands above a fault. Only
// findings for which objectionOf has a clause count. The first of them rewrites a good headline, as in "Delivering, but
// events are missing", and each can raise the level.
func (v verdict) with(trouble finding.List, leading bool) verdict {
	doing := "Standing by"
	if leading {
		doing = "Delivering"
	}
	for _, f := range trouble {
		objection := objectionOf(f, trouble, leading)
		if objection == "" {
			continue
		}
		if v.Level == finding.OK {
			v.Text = doing + ", but " + objection + "."
		}
		v.Level = max(v.Level, f.Level)
	}
	return v
}

// objectionOf returns what the headline says of a finding, "" if it is too mild for the headline.
func objectionOf(f finding.Finding, all finding.List, leading bool) string {
	if f.About == aboutView {
		return "the stream cannot be inspected"
	}
	return diagnosis.Headline(f, all, leading)
}

// pending returns the sentence about the pending events, for the detail of a verdict.
func pending(s pump.Status, now time.Time) string {
	if s.Events == 0 && !s.UnreadSince.IsZero() {
		return "Events may be waiting in WAL that PostgreSQL has not sent for " + human.Span(now.Sub(s.UnreadSince)) + "."
	}
	if s.Events == 0 {
		return "No event is pending."
	}
	text := human.Plural(s.Events, "event is", "events are") + " pending"
	if lag, known := s.Lag(now); known {
		text += ", the oldest for " + human.Span(lag)
	}
	return text + "."
}

// standsBy returns the detail of a standby's verdict, which names the holder of the slot.
func standsBy(s *slot.Slot) string {
	if s == nil {
		return "The slot was not checked yet."
	}
	holder := s.HeldBy()
	if holder == "" {
		holder = "Another relay"
	}
	return strings.ToUpper(holder[:1]) + holder[1:] + " holds the slot. This relay takes over when the slot is free."
}

// danger is the risk that PostgreSQL drops the slot.
type danger struct {
	finding.Finding
	LostIn   *float64 `json:"lost_seconds"` // time until PostgreSQL can invalidate the slot, if relay confirms nothing from now on; null if never or not known
	UsedPart *float64 `json:"used"`         // share of the WAL that the slot may retain, 0 to 1; null without a limit, and once the slot is invalidated
}

// The page and the alerts call a slot in danger from these values on.
const (
	dangerPart  = 0.9 // of the WAL that the slot may hold
	warningPart = 0.75
	trendPart   = 0.1       // below this part the trend does not count: the room always shrinks between two checkpoints
	dangerLeft  = time.Hour // until the slot is lost, at the present rate
	warningLeft = 6 * time.Hour
)

// JudgeSlot judges how near a slot is to being invalidated: by the share of max_slot_wal_keep_size that it has used,
// and by the time in which it would use the rest. on is the provider that runs the server, which decides how the fix
// changes a setting.
func JudgeSlot(s *slot.Slot, on slot.Provider, rates WALRates) danger {
	if s == nil {
		return danger{Finding: finding.Finding{About: "room", Level: finding.Unknown, Text: "The slot was not checked yet."}}
	}
	d := danger{Finding: finding.Finding{About: "room"}}
	d.measure(s, rates)
	used := human.ValueOr(d.UsedPart, 0)
	left := timeLeft(s, rates, used) // the longest duration if safe_wal_size shows no trend
	switch {
	case s.Lost():
		d.Level = finding.Fail
		d.Text = "The slot is invalidated: PostgreSQL has removed WAL that it needs."
	case s.WALStatus == "unreserved":
		d.Level = finding.Fail
		d.Text = "The slot is invalidated at the next checkpoint unless it advances: it exceeds max_slot_wal_keep_size."
	case left < dangerLeft:
		d.Level = finding.Fail
		d.Text = "The slot is invalidated in about " + human.Span(left) + " at this rate."
	case used >= dangerPart:
		d.Level = finding.Fail
		d.Text = "The slot has nearly reached max_slot_wal_keep_size."
	case left < warningLeft:
		d.Level = finding.Warn
		d.Text = "The slot's safe_wal_size is shrinking: it is invalidated in about " + human.Span(left) + " at this rate."
	case used >= warningPart:
		d.Level = finding.Warn
		d.Text = "The slot has used most of max_slot_wal_keep_size."
	}
	if d.Level != finding.OK {
		d.Code = finding.SlotDanger
	}
	if d.Level != finding.OK && !s.Lost() {
		d.Fix = slotDangerFix(s, on)
	}
	return d
}

// measure sets UsedPart, the share of its WAL limit that the slot retains, and LostIn, the seconds until it reaches the
// limit if nothing is confirmed. Both stay nil for a slot without a limit. LostIn also stays nil unless WAL is known to
// be written.
func (d *danger) measure(s *slot.Slot, rates WALRates) {
	if s.SafeWALBytes == nil || s.RetainedBytes == nil {
		return
	}
	safe := float64(max(*s.SafeWALBytes, 0)) // negative once the slot exceeds its limit
	part := 1.0
	if limit := float64(*s.RetainedBytes) + safe; limit > 0 {
		part = float64(*s.RetainedBytes) / limit
	}
	d.UsedPart = &part
	if rates.Written != nil && *rates.Written > 0 {
		d.LostIn = new(safe / *rates.Written)
	}
}

// timeLeft returns how long safe_wal_size lasts if it keeps shrinking as it does, and the longest duration if there is
// no such trend. Unlike LostIn, it allows for what the relay confirms. used is the slot's UsedPart.
func timeLeft(s *slot.Slot, rates WALRates, used float64) time.Duration {
	shrinking := s.SafeWALBytes != nil && rates.Shrinks != nil && *rates.Shrinks > 0
	if shrinking && used >= trendPart {
		return human.LongTime(float64(*s.SafeWALBytes) / *rates.Shrinks)
	}
	return math.MaxInt64
}

// WALHeldByTransaction returns how much of the held WAL is kept only for the oldest running transaction, nil if that
// is not known.
func WALHeldByTransaction(s *slot.Slot) *int64 {
	if s.RetainedBytes == nil || s.UnconfirmedBytes == nil {
		return nil
	}
	return new(max(*s.RetainedBytes-*s.UnconfirmedBytes, 0))
}

// slotDangerFix returns what gives a slot room. If more than half of the retained WAL is confirmed already, an old
// transaction holds restart_lsn back, and must end. Otherwise the relay is behind.
func slotDangerFix(s *slot.Slot, on slot.Provider) string {
	mostlyConfirmed := s.RetainedBytes != nil && s.UnconfirmedBytes != nil && *s.RetainedBytes > 2*(*s.UnconfirmedBytes)
	if mostlyConfirmed {
		return "an old transaction holds most of it: end it\n" +
			"SELECT pid, state, xact_start, query FROM pg_stat_activity WHERE backend_xid IS NOT NULL ORDER BY xact_start LIMIT 3;"
	}
	limit := sqlfix.HigherWALLimit(s.RetainedBytes, s.SafeWALBytes)
	return "restore delivery. If the disk has room, a higher limit buys time:\n" + on.Set("max_slot_wal_keep_size", limit)
}
