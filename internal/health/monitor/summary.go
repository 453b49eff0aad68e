package monitor

import (
	"log/slog"
	"math"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/pump"
)

// summaryEvery is the interval of the summary in a leader's log. A standby logs none.
const summaryEvery = time.Minute

// summary logs the regular line of a leader, and warns of the slot and of the consumers.
type summary struct {
	log    *slog.Logger
	before pump.Status // at the previous call of tell; a line has the changes since then
	at     time.Time   // of that call

	slot, consumers alarm
}

// tell writes the line if this relay leads.
func (s *summary) tell(status pump.Status, now time.Time) {
	if status.Leading() {
		s.log.Info("summary", s.attributes(status, now)...)
	}
	s.before = status
	s.at = now
}

// alarm thins out a warning that is judged once a minute.
type alarm struct {
	level   int // at the previous call of due
	minutes int // calls of due since the level was last 0
}

// due is called once a minute with the present level of a warning, 0 if there is nothing to warn of. It reports whether
// to log the warning: when it begins, when its level rises, and every remindMinutes while it lasts.
func (a *alarm) due(level, remindMinutes int) bool {
	if level == 0 {
		*a = alarm{}
		return false
	}
	worse := level > a.level
	reminder := a.minutes%remindMinutes == 0
	a.level = level
	a.minutes++
	return worse || reminder
}

// warn logs that the slot is in danger, and repeats that every ten minutes. A healthy standby leaves it to the leader.
func (s *summary) warn(status pump.Status, d danger) {
	healthyStandby := !status.Leading() && status.WaitingFor == ""
	if d.Level < finding.Warn || healthyStandby {
		d.Level = finding.OK
	}
	if s.slot.due(int(d.Level), 10) {
		s.log.Warn("the slot is in danger", "code", d.Code, "reason", d.Text, "fix", d.Fix)
	}
}

// warnOfConsumers logs which consumers stand still, whenever there are more of them. Otherwise it repeats that only
// once an hour, since nobody may need such a consumer any more.
func (s *summary) warnOfConsumers(stuck finding.List) {
	if !s.consumers.due(len(stuck), 60) {
		return
	}
	for _, f := range stuck {
		s.log.Warn("a consumer stands still", "code", f.Code, "reason", f.Text, "fix", f.Fix)
	}
}

// attributes returns the keys and values of the summary line in the log: the events since the previous line, and the
// present state. Unknown values are left out.
func (s *summary) attributes(status pump.Status, now time.Time) []any {
	stored := status.Counts.Published - s.before.Counts.Published
	attrs := []any{
		"state", status.State, "stored", stored,
		"per_second", round(float64(stored)/now.Sub(s.at).Seconds(), 1), "events_waiting", status.Events,
	}
	add := func(key string, value any) { attrs = append(attrs, key, value) }
	if found := status.Counts.Skipped - s.before.Counts.Skipped; found > 0 {
		add("found_in_stream", found)
	}
	if lag, known := status.Lag(now); known {
		add("lag_seconds", round(lag.Seconds(), 3))
	}
	if status.WaitingFor != "" {
		add("waiting_for", human.OneLine(status.WaitingFor))
	}
	if status.HeldBackBy != "" {
		add("held_back_by", status.HeldBackBy)
	}
	if status.Confirmed > 0 {
		add("confirmed_lsn", status.Confirmed.String())
	}
	if slot := status.Slot; slot != nil {
		if slot.UnconfirmedBytes != nil {
			add("wal_unconfirmed_bytes", *slot.UnconfirmedBytes)
		}
		if slot.RetainedBytes != nil {
			add("wal_held_bytes", *slot.RetainedBytes)
		}
		if slot.SafeWALBytes != nil {
			add("wal_safe_bytes", *slot.SafeWALBytes)
		}
	}
	return attrs
}

func round(f float64, digits int) float64 {
	unit := math.Pow10(digits)
	return math.Round(f*unit) / unit
}
