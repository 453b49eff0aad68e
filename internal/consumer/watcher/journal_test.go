package watcher

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/consumer/schedule"
)

func TestJournalLogsChangesAndRepeatsRarely(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	j := journal{log: slog.New(slog.NewTextHandler(&out, nil))}
	for _, step := range []struct {
		minute int64
		totals schedule.Totals
		want   string
	}{
		{0, schedule.Totals{Unchecked: 9}, "sweeping"},
		{1, schedule.Totals{Unchecked: 5}, ""},
		{2, schedule.Totals{}, "checked: no effect is lost"},
		{3, schedule.Totals{Lost: 2}, "lost=2"},
		{12, schedule.Totals{Lost: 2}, ""},
		{13, schedule.Totals{Lost: 2}, "lost=2"},
		{14, schedule.Totals{Unknown: 1}, "unknown=1"},
		{15, schedule.Totals{}, "checked: no effect is lost"},
	} {
		out.Reset()
		services := []serviceReport{{name: "billing", Totals: step.totals}}
		j.write(&report{streams: []streamReport{{name: "S", services: services}}}, time.Unix(60*step.minute, 0))
		if got := out.String(); !strings.Contains(got, step.want) || (got == "") != (step.want == "") {
			t.Errorf("minute %d: %q, want %q", step.minute, got, step.want)
		}
	}
}
