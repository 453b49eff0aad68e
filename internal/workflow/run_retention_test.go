package workflow

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/relay/relay/pump"
)

// A relay that takes the slot late must not wait a whole interval for its first pass.
func TestStandbyKeepsCheckingForRetention(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		checks := 0
		w := &retentionWorker{age: 24 * time.Hour, status: func() pump.Status {
			checks++
			return pump.Status{State: pump.StateStandby}
		}}
		stop := w.start(t.Context())
		<-time.After(3*retentionStart + time.Second)
		if stop(); checks != 3 {
			t.Errorf("the standby checked %d times whether it leads, want 3", checks)
		}
	})
}
