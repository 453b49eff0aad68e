package monitor

import (
	"slices"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/pump"
)

// overview is what a running relay knows of itself and of both servers at one moment. Taking it asks no server.
type overview struct {
	diagnosis.Facts
	status   pump.Status
	rates    WALRates
	danger   danger
	rollback finding.List
	streamAt time.Time // when NATS last answered
	settled  time.Time // when the stream last had the accepted settings
	viewErr  error     // of the monitor's own connection to NATS; whether relay can publish is in status
}

// overview gathers what the relay knows of itself and of both servers, without asking either. It leaves out the view of
// the stream if that is older than streamFresh.
func (m *Monitor) overview(now time.Time) overview {
	s := overview{status: m.relay.Status(), rates: RatesOf(m.history.looks())}
	s.danger = JudgeSlot(s.status.Slot, s.status.Provider, s.rates)
	s.Catalog = slices.Concat(s.status.Findings, m.Hosts())
	s.rollback = m.rollbackFindings(now)
	s.Audit = m.audited()
	s.Subject = m.facts.Subject
	s.Fence = m.facts.Fence
	s.Stream, s.streamAt, s.viewErr = m.stream.last()
	if m.StreamSettled != nil {
		s.settled = m.StreamSettled()
	}
	if now.Sub(s.streamAt) > streamFresh {
		s.Stream = nil
	}
	return s
}

// resolves reports whether a logged failure is over, given its code and the time at which it was last logged. The code
// decides which observation shows that, such as a recovery, an inspection of the catalog (at SlotAt) or a result of the
// audit. Only an observation from after the failure counts.
func (s overview) resolves(code finding.Code, at time.Time) bool {
	relay := s.status
	stillFound := slices.ContainsFunc(s.Catalog, func(f finding.Finding) bool { return f.Code == code })
	goneAtInspection := relay.SlotAt.After(at) && !stillFound
	audited := s.Audit != nil && s.Audit.ComparedAt.After(at)
	switch diagnosis.ResolutionOf(code) {
	case diagnosis.Never:
	case diagnosis.ByRecovery:
		return relay.WaitingFor == "" && relay.RecoveredAt.After(at)
	case diagnosis.ByInspection:
		return goneAtInspection
	case diagnosis.ByClosedGap:
		return goneAtInspection && relay.UnrecordedGap == ""
	case diagnosis.BySafeSlot:
		return goneAtInspection && s.danger.Level == finding.OK
	case diagnosis.ByProgress:
		return goneAtInspection && relay.Leading() && relay.UnreadSince.IsZero()
	case diagnosis.ByNoneMissing:
		return audited && s.Audit.Missing == 0
	case diagnosis.ByNoneUnknown:
		return audited && s.Audit.Unknown == 0
	case diagnosis.ByFreshAudit:
		return audited && !s.Audit.Stale
	case diagnosis.ByCleanSweep:
		return s.Audit.Swept().After(at) && !s.Audit.Faulty()
	case diagnosis.ByAcceptedStream:
		return s.settled.After(at)
	case diagnosis.ByMovingConsumers:
		listed := s.Stream != nil && s.Stream.Unknown == nil
		return listed && s.streamAt.After(at) && len(s.Stalled()) == 0
	}
	return false
}
