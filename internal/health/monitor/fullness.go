package monitor

import (
	"math"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/relay/relay/stream"
)

// ofFullness registers the gauge of the stream's fullness. view returns nil while the stream is not known.
func (m *metrics) ofFullness(view func() *stream.View) {
	m.Registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "relay_stream_fullness_ratio",
		Help: "Used share of the stream's max_bytes or max_msgs, whichever is higher; at 1 the stream refuses events. " +
			"NaN without such a limit, with the discard policy old, and while unknown.",
	}, func() float64 {
		if v := view(); v != nil {
			return fullness(v.State)
		}
		return math.NaN()
	}))
}

// fullness returns the used share of the limit at which a stream will first refuse events, or NaN if it has none. A
// stream that discards old messages is full in normal operation, and refuses nothing.
func fullness(s stream.State) float64 {
	hasLimit := s.MaxBytes > 0 || s.MaxMsgs > 0
	if !hasLimit || s.Discard != "new" {
		return math.NaN()
	}
	return max(share(s.Bytes, s.MaxBytes), share(s.Messages, s.MaxMsgs))
}

// share is 0 without a limit.
func share(used uint64, limit int64) float64 {
	if limit <= 0 {
		return 0
	}
	return float64(used) / float64(limit)
}
