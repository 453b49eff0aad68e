package pump

import (
	"log/slog"
	"testing"
	"time"

	"github.com/relay/relay/checkpoint"
	"github.com/relay/relay/slot"
)

// If a server does not answer, a check of the catalogue takes longer than the time until the next check is due. The
// loop must not spin meanwhile.
func TestDeadlineDuringALook(t *testing.T) {
	t.Parallel()
	now := time.Now()
	l := &leader{
		Pump: New(Config{}, nil, slog.New(slog.DiscardHandler)), watermark: checkpoint.New(0), delay: checkpoint.NewDelay(0),
		check: &task[slot.State]{}, checkAt: now.Add(-time.Second), reportAt: now.Add(time.Second),
	}
	l.resume.at = now.Add(time.Minute)
	if at := l.deadline(now); !at.Equal(l.reportAt) {
		t.Errorf("the loop turns again after %s, want %s", at.Sub(now), l.reportAt.Sub(now))
	}
}
