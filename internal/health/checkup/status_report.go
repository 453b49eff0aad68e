package checkup

import (
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/health/monitor"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// The verdicts of status.
const (
	VerdictOK     = "ok"
	VerdictBehind = "behind" // a given limit is exceeded
	VerdictBroken = "broken"
)

// StatusReport is the answer of status. Its keys are stable. What is not known is null, never 0.
type StatusReport struct {
	Slot        *SlotReport      `json:"slot"`    // from pg_replication_slots
	Lag         lagReport        `json:"lag"`     // unconfirmed WAL, and the age of the oldest pending event
	Pending     pendingReport    `json:"pending"` // committed events that are not yet stored
	Leader      *LeaderReport    `json:"leader"`  // the session that holds the slot
	Stream      *streamReport    `json:"stream"`
	Consumers   []consumerReport `json:"consumers"`    // durable consumers, the longest stalled first; null if they cannot be listed
	LastFailure *monitor.Failure `json:"last_failure"` // the leader's latest warning or error
	LastError   *monitor.Failure `json:"last_error"`   // the leader's latest error
	Verdict     string           `json:"verdict"`      // ok, behind (a --max-* limit is exceeded) or broken
	Reasons     finding.List     `json:"reasons"`      // the reasons for the verdict, causes first, and for values that are null

	Audit *diagnosis.Summary `json:"audit"` // the last complete comparison, by the leader or a repair
	Sweep *sweepReport       `json:"sweep"` // null unless a sweep in slices is under way

	waitsForNATS bool // a relay runs, and leaves the slot free until it can publish
}

// SlotReport is a slot in the answers of status and slot list.
type SlotReport struct {
	Name               string  `json:"name"`
	Database           *string `json:"database"`
	Active             bool    `json:"active"`
	ActivePID          *int32  `json:"active_pid"`
	ConfirmedFlushLSN  *string `json:"confirmed_flush_lsn"`
	RestartLSN         *string `json:"restart_lsn"`
	WALStatus          *string `json:"wal_status"`     // reserved, extended, unreserved or lost
	SafeWALBytes       *int64  `json:"safe_wal_bytes"` // safe_wal_size: WAL left before invalidation; null without a limit, and once the slot is invalidated
	RetainedBytes      *int64  `json:"retained_bytes"` // WAL since restart_lsn
	Failover           *bool   `json:"failover"`       // it is a failover slot; null before PostgreSQL 17
	InvalidationReason *string `json:"invalidation_reason"`
	CatalogAge         *int64  `json:"catalog_age_transactions"` // age of catalog_xmin
	SpilledBytes       *int64  `json:"spilled_bytes"`            // spill_bytes of pg_stat_replication_slots; null in slot list
	StreamedBytes      *int64  `json:"streamed_bytes"`           // stream_bytes, likewise

	TransactionBytes  *int64   `json:"transaction_bytes"`    // WAL retained only for the oldest running transaction
	MaxRetainedBytes  *int64   `json:"max_retained_bytes"`   // max_slot_wal_keep_size; null without limit
	WALBytesPerSecond *float64 `json:"wal_bytes_per_second"` // the server's WAL rate
	LostInSeconds     *float64 `json:"lost_in_seconds"`      // time to invalidation at that rate, if nothing is confirmed
}

type lagReport struct {
	Bytes   *int64   `json:"bytes"`
	Seconds *float64 `json:"seconds"`
}

type pendingReport struct {
	Events           *int64   `json:"events"`
	Exact            *bool    `json:"exact"` // false for an estimate
	OldestAgeSeconds *float64 `json:"oldest_age_seconds"`
	AtLeast          *bool    `json:"at_least"` // there may be more
	Source           *string  `json:"source"`   // confirmed, leader, or rows for an estimate
}

// LeaderReport is the holder of the slot.
type LeaderReport struct {
	PID             int32      `json:"pid"`     // of the walsender
	Address         *string    `json:"address"` // the client address, or local for a Unix socket
	ApplicationName *string    `json:"application_name"`
	Since           *time.Time `json:"since"`         // when its replication connection began
	State           *string    `json:"state"`         // as in /status; without url, as in pg_stat_replication
	WaitingFor      *string    `json:"waiting_for"`   // why delivery is paused
	WaitingSince    *time.Time `json:"waiting_since"` // when that pause began
	URL             *string    `json:"url"`           // the leader's HTTP listener, if it answered

	Protocol      *int       `json:"protocol"`       // of pgoutput: 2 with streaming of transactions in progress, else 1; null without url
	DecodingSince *time.Time `json:"decoding_since"` // since when the walsender has been silent, if for longer than the session timeout
}

type streamReport struct {
	Name                   string     `json:"name"`
	Messages               uint64     `json:"messages"`
	Bytes                  uint64     `json:"bytes"`
	FirstSequence          uint64     `json:"first_sequence"`
	LastSequence           uint64     `json:"last_sequence"`
	LastStoredAt           *time.Time `json:"last_stored_at"`
	Replicas               int        `json:"replicas"`
	ReplicasBehind         int        `json:"replicas_behind"` // offline, silent or far behind the stream's leader at this moment
	Storage                string     `json:"storage"`         // file or memory
	DuplicateWindowSeconds float64    `json:"duplicate_window_seconds"`
	Mode                   string     `json:"mode"` // batched or single
}

// ReportSlot returns the report of a slot, nil if there is none.
func ReportSlot(s *slot.Slot) *SlotReport {
	if s == nil {
		return nil
	}
	return &SlotReport{
		Name: s.Name, Database: human.OrNil(s.Database), Active: s.Active, ActivePID: s.ActivePID,
		ConfirmedFlushLSN: human.StringOrNil(s.ConfirmedFlushLSN), RestartLSN: human.StringOrNil(s.RestartLSN),
		WALStatus: human.OrNil(s.WALStatus), SafeWALBytes: s.SafeWALBytes, RetainedBytes: s.RetainedBytes,
		Failover: s.Failover, InvalidationReason: s.InvalidationReason, CatalogAge: s.CatalogAge,
		TransactionBytes: monitor.WALHeldByTransaction(s), SpilledBytes: s.SpilledBytes, StreamedBytes: s.StreamedBytes,
	}
}

// ReportLeader returns the report of a holder, nil if nobody is known.
func ReportLeader(h *slot.Holder) *LeaderReport {
	if h == nil {
		return nil
	}
	return &LeaderReport{
		PID: h.PID, Address: human.OrNil(h.Address), ApplicationName: human.OrNil(h.ApplicationName),
		Since: h.Since, State: human.OrNil(h.State),
	}
}

func reportStream(s stream.State) *streamReport {
	r := &streamReport{
		Name: s.Name, Messages: s.Messages, Bytes: s.Bytes, FirstSequence: s.FirstSeq, LastSequence: s.LastSeq,
		Replicas: s.Replicas, ReplicasBehind: len(s.Behind),
		Storage: s.Storage, DuplicateWindowSeconds: s.DuplicateWindow.Seconds(), Mode: s.Mode(),
	}
	if !s.LastTime.IsZero() {
		r.LastStoredAt = new(s.LastTime.UTC())
	}
	return r
}
