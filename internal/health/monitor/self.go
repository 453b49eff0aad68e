package monitor

import (
	"time"

	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/pump"
)

// Self is a relay's answer at /status, with the slot's holder, by which `relay status` recognizes the leader. Its keys
// are stable; unknown is null.
type Self struct {
	State        string     `json:"state"`          // standby, resuming, publishing, draining or stopped
	Since        time.Time  `json:"since"`          // when it entered that state
	Ready        bool       `json:"ready"`          // /readyz returns 200
	Reason       *string    `json:"reason"`         // why it is not ready
	WaitingFor   *string    `json:"waiting_for"`    // why delivery is paused
	WaitingSince *time.Time `json:"waiting_since"`  // when that pause began
	WaitsForNATS bool       `json:"waits_for_nats"` // it does not take the slot, because it could not publish
	LagSeconds   *float64   `json:"lag_seconds"`    // age of the oldest pending event
	Events       int        `json:"events"`         // pending, in memory
	Bytes        int        `json:"bytes"`          // size of those events
	ConfirmedLSN *string    `json:"confirmed_lsn"`  // the last LSN confirmed to PostgreSQL; null on a standby
	LastStoredAt *time.Time `json:"last_stored_at"` // when this process last stored an event
	Published    uint64     `json:"published"`      // events acked since the start
	Skipped      uint64     `json:"skipped"`        // events found in the stream and not republished

	Protocol      *int       `json:"protocol"`       // of pgoutput: 2 with streaming of transactions in progress, else 1; null on a standby
	DecodingSince *time.Time `json:"decoding_since"` // when relay last heard from its walsender, if that still holds the slot and has been silent for longer than --session-timeout

	Slot        string     `json:"slot"`
	Holder      *Holder    `json:"holder"`       // the slot's walsender, as of the last poll
	Full        bool       `json:"full"`         // the window is full: relay reads no more until an event is stored
	Rates       WALRates   `json:"slot_rates"`   // averages over up to 5 minutes
	Look        *WALLook   `json:"slot_look"`    // the sample from which the rates are measured
	LastFailure *Failure   `json:"last_failure"` // the latest warning or error
	LastError   *Failure   `json:"last_error"`   // the latest error
	Version     string     `json:"version"`
	At          *time.Time `json:"at"` // when this response was computed

	Audit *diagnosis.Summary `json:"audit"` // the last complete comparison of table and stream
}

// Holder is a session of PostgreSQL, identified by its process and its start.
type Holder struct {
	PID   int32      `json:"pid"`
	Since *time.Time `json:"since"` // when its connection began
}

// self returns the answer at /status.
func (m *Monitor) self(now time.Time) Self {
	seen := m.overview(now)
	looks := m.history.looks()
	m.failures.markResolved(seen)
	failures := m.failures.list()
	s := seen.status
	r := Self{
		State: string(s.State), Since: s.Since, Ready: true, Events: s.Events, Bytes: s.Bytes,
		Published: s.Counts.Published, Skipped: s.Counts.Skipped,
		Slot: m.facts.Slot, Rates: seen.rates, Look: firstLook(looks), Version: m.facts.Version, At: new(now.UTC()),
		Full: s.Events >= m.facts.Window || s.Bytes >= m.facts.WindowBytes, LastError: lastError(failures), Audit: seen.Audit,
		WaitsForNATS: waitsForNATS(s),
	}
	if text := unready(s, now); text != "" {
		r.Ready = false
		r.Reason = &text
	}
	if s.WaitingFor != "" {
		r.WaitingFor = &s.WaitingFor
		r.WaitingSince = &s.WaitingSince
	}
	if s.Protocol != 0 {
		r.Protocol = &s.Protocol
	}
	if !s.DecodingSince.IsZero() {
		r.DecodingSince = &s.DecodingSince
	}
	if lag, known := s.Lag(now); known {
		r.LagSeconds = new(lag.Seconds())
	}
	if s.Leading() && s.Confirmed > 0 {
		r.ConfirmedLSN = new(s.Confirmed.String())
	}
	if !s.LastStored.IsZero() {
		r.LastStoredAt = &s.LastStored
	}
	if s.Slot != nil && s.Slot.ActivePID != nil {
		r.Holder = &Holder{PID: *s.Slot.ActivePID}
		if s.Slot.Holder != nil {
			r.Holder.Since = s.Slot.Holder.Since
		}
	}
	if len(failures) > 0 {
		r.LastFailure = &failures[0]
	}
	return r
}

func waitsForNATS(s pump.Status) bool {
	return s.State == pump.StateStandby && s.WaitingFor != "" && s.NoBroker
}
