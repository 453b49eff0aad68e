package monitor

import (
	"fmt"
	"strings"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/human"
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
}

// behindAfter is the lag at which the page calls a delivering relay behind.
const behindAfter = 10 * time.Second

// judgeSelf judges the state of a relay.
func judgeSelf(s pump.Status, turned, now time.Time) verdict {
	paused := finding.Warn
	if s.WaitingFor != "" && now.Sub(s.WaitingSince) >= unreadyAfter {
		paused = finding.Fail
	}
	lag, known := s.Lag(now)
	lastStored := latest(s.LastStored, s.Oldest, s.Since)
	switch {
	case hung(turned, now) != "":
		return verdict{finding.Fail, "Unresponsive", &turned, "the main loop is blocked", "Restart relay: no event is lost by that."}
	case s.State == pump.StateStopped:
		return verdict{finding.Fail, "Stopped", &s.Since, "", "The last lines of the log say why."}
	case s.State == pump.StateDraining && s.WaitingFor != "":
		return verdict{
			finding.Fail, "Stopping", &s.Since, s.WaitingFor,
			pending(s, now) + " The next relay sends what is not stored in time.",
		}
	case s.State == pump.StateDraining:
		return verdict{finding.Warn, "Stopping", &s.Since, "", "It stores the pending events and reads no more."}
	case s.State == pump.StateStandby && s.WaitingFor != "":
		return verdict{
			paused, "Not relaying", &s.WaitingSince, s.WaitingFor,
			"relay keeps retrying. PostgreSQL keeps the events meanwhile.",
		}
	case s.State == pump.StateStandby:
		return verdict{finding.OK, "Standing by", nil, "", standsBy(s.Slot)}
	case s.WaitingFor != "":
		return verdict{
			paused, "Paused", &s.WaitingSince, s.WaitingFor,
			pending(s, now) + " relay keeps retrying; PostgreSQL keeps new events meanwhile.",
		}
	case s.State == pump.StateResuming:
		return verdict{finding.Warn, "Starting", &s.Since, "", "It reads the end of the stream back, then it delivers."}
	case heldBack(s, now) != "":
		return verdict{finding.Fail, "Held back", &s.UnreadSince, heldBack(s, now), "Restore the standby, or remove its slot from the setting."}
	case s.Events > 0 && now.Sub(lastStored) >= stalledAfter:
		return verdict{finding.Fail, "Stalled", &lastStored, "events are pending and nothing is stored", pending(s, now)}
	case known && lag >= behindAfter:
		return verdict{finding.Warn, "Delivering, but behind.", nil, "", pending(s, now)}
	case s.Events > 0, !s.UnreadSince.IsZero():
		return verdict{finding.OK, "Delivering.", nil, "", pending(s, now)}
	case !known:
		return verdict{finding.OK, "Delivering.", nil, "", "PostgreSQL has not reported yet that it has nothing more to send."}
	}
	return verdict{finding.OK, "Delivering. Nothing is pending.", nil, "", ""}
}

// with adds the danger to the slot.
func (v verdict) with(d danger) verdict {
	switch {
	case d.Level < finding.Warn:
	case v.Level == finding.OK:
		v.Level, v.Text = d.Level, "Delivering, but the slot is in danger."
	case v.Level == finding.Warn:
		v.Level = d.Level
	}
	return v
}

// withStuck adds the consumers that stand still. The events are delivered, so nothing is worse than a warning.
func (v verdict) withStuck(stuck finding.List, leading bool) verdict {
	if len(stuck) == 0 || v.Level != finding.OK || !leading {
		return v
	}
	v.Level, v.Text = finding.Warn, "Delivering, but "+stuck[0].About+" is stalled."
	if len(stuck) > 1 {
		v.Text = fmt.Sprintf("Delivering, but %d consumers are stalled.", len(stuck))
	}
	return v
}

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

// standsBy names the holder of the slot.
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
	LostIn   *float64 `json:"lost_seconds"` // if nothing is confirmed from now on; null if never or not known
	UsedPart *float64 `json:"used"`         // share of the WAL that the slot may retain, 0 to 1; null without a limit
}

// The page and the alerts call a slot in danger from these values on.
const (
	dangerPart  = 0.9 // of the WAL that the slot may hold
	warningPart = 0.75
	trendPart   = 0.1       // below this part the trend does not count: the room always shrinks between two checkpoints
	dangerLeft  = time.Hour // until the slot is lost, at the present rate
	warningLeft = 6 * time.Hour
)

// JudgeSlot judges how near a slot is to being lost. The provider runs the slot's server.
func JudgeSlot(s *slot.Slot, on slot.Provider, rates WALRates) danger {
	if s == nil {
		return danger{Finding: finding.Finding{About: "room", Level: finding.Unknown, Text: "The slot was not checked yet."}}
	}
	d := danger{Finding: finding.Finding{About: "room"}}
	if s.SafeWALBytes != nil && s.RetainedBytes != nil {
		safe := float64(max(*s.SafeWALBytes, 0))
		part := 1.0
		if whole := float64(*s.RetainedBytes) + safe; whole > 0 {
			part = float64(*s.RetainedBytes) / whole
		}
		d.UsedPart = &part
		if rates.Written != nil && *rates.Written > 0 {
			d.LostIn = new(safe / *rates.Written)
		}
	}
	left := time.Duration(1<<63 - 1)
	if s.SafeWALBytes != nil && rates.Shrinks != nil && *rates.Shrinks > 0 && human.ValueOr(d.UsedPart, 0) >= trendPart {
		left = human.LongTime(float64(*s.SafeWALBytes) / *rates.Shrinks)
	}
	switch used := human.ValueOr(d.UsedPart, 0); {
	case s.Lost():
		d.Level, d.Text = finding.Fail, "The slot is invalidated: PostgreSQL has removed WAL that it needs."
	case s.WALStatus == "unreserved":
		d.Level, d.Text = finding.Fail, "The slot is invalidated at the next checkpoint unless it advances: it exceeds max_slot_wal_keep_size."
	case left < dangerLeft:
		d.Level, d.Text = finding.Fail, "The slot is invalidated in about "+human.Span(left)+" at this rate."
	case used >= dangerPart:
		d.Level, d.Text = finding.Fail, "The slot has nearly reached max_slot_wal_keep_size."
	case left < warningLeft:
		d.Level, d.Text = finding.Warn, "The slot's safe_wal_size is shrinking: it is invalidated in about "+human.Span(left)+" at this rate."
	case used >= warningPart:
		d.Level, d.Text = finding.Warn, "The slot has used most of max_slot_wal_keep_size."
	}
	if d.Level != finding.OK {
		d.Code = finding.SlotDanger
	}
	if d.Level != finding.OK && !s.Lost() {
		d.Fix = rescue(s, on)
	}
	return d
}

// ForTransaction returns how much of the held WAL is kept only for the oldest running transaction, nil if that is not
// known.
func ForTransaction(s *slot.Slot) *int64 {
	if s.RetainedBytes == nil || s.UnconfirmedBytes == nil {
		return nil
	}
	return new(max(*s.RetainedBytes-*s.UnconfirmedBytes, 0))
}

// rescue returns what gives a slot room: ending the transaction that holds the WAL, or mending what stops the relay.
func rescue(s *slot.Slot, on slot.Provider) string {
	if s.RetainedBytes != nil && s.UnconfirmedBytes != nil && *s.RetainedBytes > 2**s.UnconfirmedBytes {
		return "an old transaction holds most of it: end it\n" +
			"SELECT pid, state, xact_start, query FROM pg_stat_activity WHERE backend_xid IS NOT NULL ORDER BY xact_start LIMIT 3;"
	}
	return "restore delivery. If the disk has room, a higher limit buys time:\n" + on.Set("max_slot_wal_keep_size", "20GB")
}
