package monitor

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/pump"
	"github.com/relay/relay/stream"
)

func TestGaugeOfTheWaits(t *testing.T) {
	t.Parallel()
	now := time.Now()
	late := stream.Consumer{Name: "late", Behind: 1, Since: now.Add(-time.Hour), LastAck: now, At: now}
	for name, test := range map[string]struct {
		scene scene
		want  []string
	}{
		"no consumer":  {scene{}, nil},
		"not listed":   {scene{streamErr: errors.New("refused")}, []string{`{consumer=""} NaN`}},
		"listed twice": {scene{consumers: []stream.Consumer{late, late}}, []string{`{consumer="late"} 3600`}},
		"one is unavailable": {
			scene{consumers: []stream.Consumer{{Name: "away", Unavailable: true}, late, {Name: `"idle"`, At: now}}},
			[]string{`{consumer="\"idle\""} 0`, `{consumer="away"} NaN`, `{consumer="late"} 3600`},
		},
	} {
		test.scene.status = leadingStatus
		test.scene.past = func(time.Duration, *pump.Status) {}
		var got []string
		for line := range strings.Lines(ask(t, test.scene.page(t, now), "/metrics").Body.String()) {
			if sample, found := strings.CutPrefix(line, "relay_consumer_wait_seconds"); found {
				got = append(got, strings.TrimSpace(sample))
			}
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: %q, want %q", name, got, test.want)
		}
	}
}
