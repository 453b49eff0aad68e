package stream

import (
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/finding"
)

func TestMaxAckPendingIsReportedEarly(t *testing.T) {
	t.Parallel()
	for pending, reported := range map[int]bool{999: false, 1000: true} {
		i := consumerInfo{Name: "shipping", AckPending: pending, Pending: 5, Waiting: 1, At: time.Unix(100, 0)}
		i.Config.MaxAckPending = 1000
		c := i.consumer()
		c.Since, c.oldestAggregate = i.At.Add(-fullAfter), "order-7"
		l := JudgeConsumers("S", []Consumer{c}, StuckAfter, finding.Behind)
		if len(l) > 0 != reported || reported && (l[0].Level != finding.Warn || !strings.Contains(l[0].Text, `aggregate "order-7"`)) {
			t.Errorf("%d without an ack: %+v", pending, l)
		}
	}
}
