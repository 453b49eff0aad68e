package monitor

import (
	"time"

	"github.com/relay/relay/slot"
)

// WALLook has the end of WAL and the slot's room at one moment.
type WALLook struct {
	At       time.Time     `json:"at"`
	FlushLSN *slot.JSONLSN `json:"flush_lsn"`      // the end of WAL then
	Safe     *int64        `json:"safe_wal_bytes"` // null without a limit
}

// LookAt returns the look at the WAL in a state.
func LookAt(s *slot.State) WALLook {
	look := WALLook{At: s.At, FlushLSN: (*slot.JSONLSN)(s.FlushLSN)}
	if s.Slot != nil {
		look.Safe = s.Slot.SafeWALBytes
	}
	return look
}

// WALRates are changes in bytes a second. Unknown is nil.
type WALRates struct {
	Written *float64 `json:"wal_bytes_per_second"`         // WAL that the server writes
	Shrinks *float64 `json:"safe_bytes_shrink_per_second"` // decline of safe_wal_size; null without a limit
}

// walSpan is the time over which rates are measured: long enough for several checkpoints on a busy server, short enough
// to follow an outage.
const walSpan = 5 * time.Minute

// firstLook returns the oldest look that knows the end of the WAL, and is at most walSpan older than the last one; nil
// if there is none. looks has the oldest first.
func firstLook(looks []WALLook) *WALLook {
	for i := range looks {
		if first := &looks[i]; first.FlushLSN != nil && looks[len(looks)-1].At.Sub(first.At) <= walSpan {
			return first
		}
	}
	return nil
}

// RatesOf returns the rates between the first look within walSpan and the last one.
func RatesOf(looks []WALLook) WALRates {
	if first := firstLook(looks); first != nil {
		return first.Rates(looks[len(looks)-1])
	}
	return WALRates{}
}

// Rates returns, in bytes a second, how fast WAL was written and how fast safe_wal_size has shrunk between l and the
// later sample last. A rate is nil if a sample lacks its figure, or if the two are less than a second apart.
func (l *WALLook) Rates(last WALLook) (r WALRates) {
	elapsed := last.At.Sub(l.At).Seconds()
	if elapsed < 1 {
		return r
	}
	if l.FlushLSN != nil && last.FlushLSN != nil {
		written := int64(*last.FlushLSN) - int64(*l.FlushLSN) // signed, in case the end of the WAL has gone back
		r.Written = new(max(0, float64(written)/elapsed))
	}
	if l.Safe != nil && last.Safe != nil {
		r.Shrinks = new(float64(*l.Safe-*last.Safe) / elapsed)
	}
	return r
}
