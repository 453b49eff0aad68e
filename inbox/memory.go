package inbox

import (
	"sync/atomic"
	"time"
)

// payloadBudget is the size of the waiting payloads above which no more held events are loaded, and the log warns of
// delivered ones.
//
// Deliveries are not throttled. A replica that takes over needs all unacked events before it handles any, and large
// events that keep failing would use the budget up, and stall the others. Only MaxAckPending limits them.
const payloadBudget = 64 << 20

// deliveredPayloads counts the payloads in the lanes of all partitions. It is safe for concurrent use.
type deliveredPayloads struct {
	bytes    atomic.Int64
	warnedAt atomic.Int64 // in Unix seconds
}

// warnOfMemory warns, at most once an hour, if the payloads in the lanes exceed payloadBudget. It runs for each
// delivery, because a backlog can exhaust the memory within a second.
func (s *session) warnOfMemory() {
	bytes := s.payloads.bytes.Load()
	if bytes <= payloadBudget {
		return
	}
	const warnEvery = time.Hour
	// Several partitions can get here at once. Only the one that swaps the time logs the warning.
	last := s.payloads.warnedAt.Load()
	if time.Since(time.Unix(last, 0)) < warnEvery || !s.payloads.warnedAt.CompareAndSwap(last, time.Now().Unix()) {
		return
	}
	s.Log.Warn("the payloads of waiting events take more than 64 MiB, and only MaxAckPending limits them: "+
		"if memory is short, lower it with nats consumer edit --max-pending", "bytes", bytes)
}
