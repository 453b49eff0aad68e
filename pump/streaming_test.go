package pump

import (
	"testing"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/slot"
)

func TestFallbackEnds(t *testing.T) {
	t.Parallel()
	f := &fallback{until: time.Unix(100, 0)}
	for _, step := range []struct {
		what            string
		restart, end    pglogrepl.LSN
		spilled, second int64
		over            bool
	}{
		{"the cause is still to be read", 10, 50, 0, 100, false},
		{"the time has not passed", 50, 60, 0, 99, false},
		{"a busy server's restart_lsn lags", 50, 1 << 30, 0, 100, true},
		{"a migration spills", 60, 2 << 30, 7, 100, false},
		{"it stays open", 70, 3 << 30, 7, 100, false},
		{"a restore takes the WAL back", 70, 90, 7, 100, false},
		{"all of it is passed", 90, 95, 7, 100, true},
	} {
		state := slot.State{FlushLSN: &step.end, Slot: &slot.Slot{RestartLSN: &step.restart, SpilledBytes: &step.spilled}}
		if f.observe(state); f.over(state, time.Unix(step.second, 0)) != step.over {
			t.Errorf("%s: want over = %t", step.what, step.over)
		}
	}
}
